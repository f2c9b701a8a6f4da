package security

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/btrlog/btrlog/bench/cluster"
	"github.com/btrlog/btrlog/internal/testkit/stats"
)

// The part named "traffic" has three phases. The first one leaves the credentials alone, because
// new credentials start a new session. Without that phase, no key or session would be replaced
// because of age.
//
//	|------------- calm, 55 % -------------|------ rotations, 40 % ------|- restart, 5 % -|

const (
	leastCapture  = time.Minute
	controlLength = 15 * time.Second
	// rotationStep is the time that all processes get to reload their files. They check them every
	// second.
	rotationStep = 3 * time.Second
	// keyWindow is the length of the period around a change of keys that is compared with others.
	keyWindow = 10 * time.Second
)

// keyChanges lists when a session's keys change by age, with the default settings.
var keyChanges = []struct {
	at   time.Duration
	what string
}{
	{2 * time.Minute, "second key generation"},
	{4 * time.Minute, "third key generation"},
	{5 * time.Minute, "new session"},
}

// observation is the result of a captured workload.
type observation struct {
	captured
	*workload
	hot, cold uint64
}

// observe captures a cluster's whole life. The workload runs until script returns.
func (b *bench) observe(
	ctx context.Context, s side, script func(*cluster.Cluster, *workload) error,
) (o observation, err error) {
	stop, err := capture()
	if err != nil {
		return o, err
	}
	defer func() {
		c, stopErr := stop()
		o.captured, err = c, errors.Join(err, stopErr)
	}()
	c, err := cluster.Start(s.Config)
	if err != nil {
		return o, err
	}
	defer func() { err = errors.Join(err, c.Stop()) }()
	var credentials [2]string
	if s.Secure {
		credentials[0], err = certificate(c, "certificate", tenant)
		credentials[1] = c.InCA("clients", "token")
		if err := errors.Join(err, issueToken(c)); err != nil {
			return o, err
		}
	}
	if o.workload, err = startWorkload(ctx, c, credentials); err == nil {
		err = script(c, o.workload)
	}
	o.hot, o.cold = o.workload.stop()
	note("%d appends, %d takeovers, %d records read from nodes and %d from the archive",
		o.appends.Load(), o.takeovers.Load(), o.hot, o.cold)
	return o, err
}

func issueToken(c *cluster.Cluster) error {
	return c.Authority("token", "issue", "token", "--tenant", tenant, "--out", c.InCA("clients", "token"))
}

func (b *bench) traffic(ctx context.Context) error {
	sides := b.sealedAndPlain(b.tmpfs)
	control, err := b.observe(ctx, sides[1],
		func(*cluster.Cluster, *workload) error { return sleep(ctx, controlLength) })
	if err != nil {
		return fmt.Errorf("control: %w", err)
	}
	some := func(what string, count int64) { b.rows.AtLeast(what, stats.Ratio{Ratio: float64(count)}, 1, 0) }
	some("control without security: datagrams with the marker", control.markedUDP)
	some("control without security: TCP packets with the marker", control.markedOther)
	o, err := b.observe(ctx, sides[0], func(c *cluster.Cluster, w *workload) error { return b.phases(ctx, c, w) })
	if err != nil {
		return err
	}
	note("captured %d packets (%d UDP, %d TCP), %.0f MB", o.packets, o.udp, o.tcp, float64(o.bytes)/1e6)
	b.rows.None(fmt.Sprintf("packets with the marker in %v", b.capture), o.markedUDP+o.markedOther)
	b.rows.None("packets that the capture missed", o.missed)
	b.rows.None("failed appends", o.failedAppends.Load())
	b.rows.None("failed reads and takeovers", o.failedOther.Load())
	some("records read from nodes", int64(o.hot))
	some("records read from the archive", int64(o.cold))
	return nil
}

func (b *bench) phases(ctx context.Context, c *cluster.Cluster, w *workload) error {
	calmEnd, rotationsEnd := b.capture*55/100, b.capture*95/100
	elapsed := func() time.Duration { return time.Since(w.began) }
	var counted float64
	// A change of keys can cause a retransmission only if it makes one side drop a packet.
	endPhase := func(name string, from time.Duration) error {
		counts, err := c.Metrics(ctx, c.Addresses()...)
		dropped := counts["btrlog_node_unauthenticated_packets_total"].Sum + w.unauthenticated()
		b.rows.Printed(name+": packets that could not be opened", dropped-counted)
		b.rows.Printed(name+": longest append, ms", w.longestMS(from, elapsed()))
		counted = dropped
		return err
	}
	if err := errors.Join(sleep(ctx, calmEnd-elapsed()), endPhase("calm", 0)); err != nil {
		return err
	}
	b.compareKeyChanges(w, calmEnd)
	rotations := 0
	for ; rotations == 0 || elapsed() < rotationsEnd-4*rotationStep; rotations++ {
		if err := rotate(ctx, c); err != nil {
			return err
		}
	}
	b.rows.Printed("rotations of the CA, the token key and all credentials", float64(rotations))
	if err := endPhase("rotations", calmEnd); err != nil {
		return err
	}
	killed := elapsed()
	c.KillNode(0)
	if err := errors.Join(sleep(ctx, time.Second), c.StartNode(0), sleep(ctx, b.capture-elapsed())); err != nil {
		return err
	}
	b.rows.Printed("kill -9 and restart of a node: longest append, ms", w.longestMS(killed, elapsed()))
	return nil
}

// compareKeyChanges reports the longest append in the period around each change of keys, and in
// other periods of the same length.
func (b *bench) compareKeyChanges(w *workload, calmEnd time.Duration) {
	var others []float64
	for from := keyWindow - 2*time.Second; from+keyWindow <= calmEnd; from += keyWindow {
		longest, what := w.longestMS(from, from+keyWindow), ""
		for _, k := range keyChanges {
			if from <= k.at && k.at < from+keyWindow {
				what = k.what
			}
		}
		if what == "" {
			others = append(others, longest)
		} else {
			b.rows.Printed(fmt.Sprintf("calm: longest append in the %v around the %s, ms", keyWindow, what), longest)
		}
	}
	b.rows.Printed(fmt.Sprintf("calm: longest append in other periods of %v, median, ms", keyWindow),
		stats.Median(others))
}

// rotate replaces the CA and the token key in their three steps, and then renews all certificates
// once more. The token is replaced in every step.
func rotate(ctx context.Context, c *cluster.Cluster) error {
	for _, step := range []string{"add", "switch", "drop"} {
		if err := errors.Join(c.Authority("cert", "rotate", step), c.Authority("token", "rotate", step),
			issueToken(c), sleep(ctx, rotationStep)); err != nil {
			return err
		}
	}
	return errors.Join(c.Authority("cert", "renew", "--all"), issueToken(c), sleep(ctx, rotationStep))
}
