// Package firewall makes the kernel drop the packets of established TCP connections, as a firewall
// does that has forgotten them. It needs root, nft and ss, and works only in a network namespace
// that has nothing but loopback. ".ci/checks run hosts" provides that.
package firewall

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"
)

const (
	// promised is the time within which the manual says that a silent connection is replaced.
	promised = time.Minute
	// A program is at full speed once steadySteps steps in a row have each taken under slowStep.
	steadySteps = 10
	slowStep    = 2 * time.Second
	stepEvery   = 200 * time.Millisecond
)

// Outlast silences all connections to some ports, and fails the test unless the program is at full
// speed again within a minute. A step uses those connections, and fails if it had to take a detour.
func Outlast(t *testing.T, ports []int, step func(context.Context) error) {
	t.Helper()
	awaitFullSpeed(t, "before the fault", step)

	table := fmt.Sprint("forgotten_", ports[0])
	forget(t, table, ports)
	took := awaitFullSpeed(t, "with silent connections", step)

	if strings.Contains(run(t, "", "nft", "list", "table", "inet", table), "packets 0 ") {
		t.Fatal("no packet was dropped, so the steps use none of those connections")
	}
	t.Logf("full speed after %v", took.Round(time.Second))
}

func awaitFullSpeed(t *testing.T, when string, step func(context.Context) error) (took time.Duration) {
	t.Helper()
	began := time.Now()
	ctx, cancel := context.WithTimeout(t.Context(), promised+steadySteps*slowStep)
	defer cancel()
	pace := time.NewTicker(stepEvery)
	defer pace.Stop()

	for steady := 0; steady < steadySteps; <-pace.C {
		stepBegan := time.Now()
		err := step(ctx)
		if err == nil && time.Since(stepBegan) < slowStep {
			steady++
			continue
		}

		steady = 0
		took = time.Since(began)
		if took > promised {
			t.Fatalf("%s, a step still takes %v after %v: %v", when, time.Since(stepBegan), took, err)
		}
	}
	return took
}

func forget(t *testing.T, table string, ports []int) {
	t.Helper()
	links, err := net.Interfaces()
	leadsOut := func(l net.Interface) bool { return l.Flags&(net.FlagUp|net.FlagLoopback) == net.FlagUp }
	if err != nil || slices.ContainsFunc(links, leadsOut) {
		t.Fatalf("this is no namespace of the test's own; run '.ci/checks run hosts' (%v)", err)
	}

	var pairs []string
	for line := range strings.Lines(run(t, "", "ss", "-Htn", "state", "established")) {
		fields := strings.Fields(line) // two queues, and then both ends
		from := netip.MustParseAddrPort(fields[2]).Port()
		to := netip.MustParseAddrPort(fields[3]).Port()
		if slices.Contains(ports, int(to)) {
			pairs = append(pairs, fmt.Sprintf("%d . %d, %d . %d", from, to, to, from))
		}
	}
	if len(pairs) == 0 {
		t.Fatalf("nobody is connected to %v", ports)
	}

	// A sender would learn of a packet that is dropped on its way out.
	run(t, fmt.Sprintf(`table inet %s {
		chain input {
			type filter hook input priority 0
			tcp sport . tcp dport { %s } counter drop
		}
	}
	`, table, strings.Join(pairs, ", ")), "nft", "-f", "-")
	t.Cleanup(func() { run(t, "", "nft", "delete", "table", "inet", table) })
}

func run(t *testing.T, input, program string, args ...string) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute) // a cleanup calls it too
	defer cancel()
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Stdin = strings.NewReader(input)
	output, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", program, err, output)
	}
	return string(output)
}
