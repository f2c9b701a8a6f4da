package test

import (
	"fmt"
	"math"
	"math/rand/v2"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/btrlog/btrlog/integrations/kafka/internal/lab"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/lab/rig/process"
)

const (
	// A reader that returns gets one partition from each of the others.
	trialReaders, trialShare = 5, 4
	trialPartitions          = trialReaders * trialShare
	shortestPause            = 100 * time.Millisecond
	longestPause             = 30 * time.Second
	// longestAbsence lets the others take all partitions of a member that restarts.
	longestAbsence = 8 * time.Second
	// briefSilence outlasts librdkafka's wait for a heartbeat's reply, but not Java's.
	briefSilence = 6 * time.Second
	// rebalanceTime lets each member take part.
	rebalanceTime = 20 * time.Second
	// sessionTimeout is the default in both protocols.
	sessionTimeout = 45 * time.Second
	// handoverTime is for a group that has had to wait out the session of a dead member. The others
	// hear of that only with their next heartbeats.
	handoverTime = 15 * time.Second
)

// trial is real clients with their default settings, and all that can pause beside them.
type trial struct {
	*fleet
	random       *rand.Rand
	relays       relays
	applications []*application
	load         *load
}

// mishap is one fault of a round. It has ended when run returns.
type mishap struct {
	victim, what string
	after        time.Duration
	run          func()
	endsMember   bool
}

func TestRealClientsSurviveAnyPause(t *testing.T) {
	r := startTrial(t)
	r.awaitReaders(2 * wait.Patience)

	rounds := 0
	round := r.firstRound()
	for end := time.Now().Add(max(*duration, 2*time.Minute)); time.Now().Before(end) && !t.Failed(); rounds++ {
		limit := sessionTimeout
		var running sync.WaitGroup
		for _, m := range round {
			t.Logf("round %d, after %v: %s %s", rounds, m.after, m.victim, m.what)
			if m.endsMember {
				limit = sessionTimeout + handoverTime
			}
			running.Go(func() {
				r.pass(m.after)
				m.run()
			})
		}
		running.Wait()

		healed := time.Now()
		r.awaitReaders(limit)
		t.Logf("round %d: all partitions are read after %.1f s, of %v", rounds, time.Since(healed).Seconds(), limit)
		round = r.nextRound()
	}

	r.expectOnce("out", r.load.stop())
	r.expectAlive()
	t.Logf("%d rounds, %d lost replies", rounds, r.relays.lost.Load())
}

func startTrial(t *testing.T) *trial {
	r := &trial{fleet: startFleet(t, 3, "--takeover=2s"), random: rand.New(rand.NewPCG(*seed, 0))}
	r.dial(0).create("in", trialPartitions)
	r.dial(0).create("out", 3)
	var addresses []string
	for _, g := range r.gateways {
		addresses = append(addresses, r.relays.start(t, g.Address))
		g.Args = append(g.Args, "--advertise", addresses[len(addresses)-1])
		cluster.Must(t, g.Stop())
		cluster.Must(t, g.Start(t.Context()))
	}
	r.load = r.startLoad("in")

	brokers := strings.Join(addresses, ",")
	librdkafka := func() *exec.Cmd { return exec.Command("python3", "testdata/readers.py", brokers) }
	java := func() *exec.Cmd { return lab.Java("-cp", classes("KAFKA_JARS"), "Readers", brokers) }
	copier := func() *exec.Cmd { return lab.Java("-cp", classes("KAFKA_JARS"), "Copier", brokers, t.TempDir()) }
	r.applications = []*application{
		{name: "librdkafka 0", command: librdkafka},
		{name: "librdkafka 1", command: librdkafka},
		{name: "librdkafka 2", command: librdkafka},
		{name: "Java 0", command: java},
		{name: "Java 1", command: java},
		{name: "copier 0", command: copier},
		{name: "copier 1", command: copier},
	}
	for _, a := range r.applications {
		a.start(t)
	}
	return r
}

// awaitReaders waits until each partition has one owner in each group, which has read a new record.
// The shares must be even too, or a rebalance could be stuck with the old owners.
func (r *trial) awaitReaders(limit time.Duration) {
	r.t.Helper()
	newest := r.load.count.Load()
	wait.Until(r.t, limit, func() string {
		r.expectAlive()
		var problems []string
		for _, group := range []string{"classic", "consumer"} {
			for partition := range trialPartitions {
				if problem := r.problemAt(seat{group: group, partition: partition}, newest); problem != "" {
					problems = append(problems, fmt.Sprintf("partition %d in %q %s", partition, group, problem))
				}
			}
			for _, a := range r.applications[:trialReaders] {
				if share := a.shareOf(group); share != trialShare {
					problems = append(problems, fmt.Sprintf("%s has %d partitions in %q", a.name, share, group))
				}
			}
		}
		return strings.Join(problems, "\n")
	})
}

func (r *trial) problemAt(at seat, newest int64) string {
	var owners []string
	var last int64
	for _, a := range r.applications {
		if number, isOwner := a.lastRead(at); isOwner {
			owners = append(owners, a.name)
			last = number
		}
	}
	switch {
	case len(owners) != 1:
		return fmt.Sprintf("has the owners %q", owners)
	case last <= newest:
		return fmt.Sprintf("is not read by %s, which is at %d of %d", owners[0], last, r.load.count.Load())
	}
	return ""
}

func (r *trial) expectAlive() {
	if len(r.load.ended) > 0 {
		r.t.Fatal("the producer has given up: ", <-r.load.ended)
	}
	for _, a := range r.applications {
		if a.Exited() {
			r.t.Fatalf("%s has ended: %s", a.name, a.Tail())
		}
	}
}

// firstRound has the case that any further fault is likely to mend: a newcomer must wait for its
// partitions, and misses the reply that brings them.
func (r *trial) firstRound() []mishap {
	lost := r.lose("assignments", rebalanceTime, briefSilence)
	lost.after = longestAbsence - time.Second
	return []mishap{r.restart(r.applications[0], false, longestAbsence), lost}
}

// nextRound returns faults that overlap, and that each have their own victim. Most rounds restart a
// member, so that there is a rebalance to disturb.
func (r *trial) nextRound() (round []mishap) {
	kinds := []func() mishap{r.pauseNode, r.pauseGateway, r.pauseGateway, r.pauseApplication, r.restartGateway}
	var drawn []mishap
	if r.random.IntN(4) > 0 {
		drawn = append(drawn, r.restartApplication())
	}
	if r.random.IntN(2) > 0 {
		drawn = append(drawn, r.loseReplies())
	}
	for range r.random.IntN(3) + max(0, 2-len(drawn)) {
		drawn = append(drawn, pick(r.random, kinds...)())
	}
	for _, m := range drawn {
		m.after = time.Duration(r.random.IntN(3000)) * time.Millisecond
		if !slices.ContainsFunc(round, func(other mishap) bool { return other.victim == m.victim }) {
			round = append(round, m)
		}
	}
	return round
}

// length favours short pauses, which race with more. Half are below eight seconds.
func (r *trial) length() time.Duration {
	share := math.Pow(r.random.Float64(), 2)
	return (shortestPause + time.Duration(share*float64(longestPause-shortestPause))).Round(time.Millisecond)
}

func (r *trial) pause(victim string, p *process.Process) mishap {
	length := r.length()
	return mishap{victim: victim, what: fmt.Sprint("pauses for ", length), run: func() {
		p.Pause()
		r.pass(length)
		p.Resume()
	}}
}

func (r *trial) pauseNode() mishap {
	i := r.random.IntN(len(r.Nodes))
	return r.pause(fmt.Sprint("node ", i), r.Nodes[i].Process)
}

func (r *trial) pauseGateway() mishap {
	i := r.random.IntN(len(r.gateways))
	return r.pause(fmt.Sprint("gateway ", i), r.gateways[i].Process)
}

func (r *trial) pauseApplication() mishap {
	a := pick(r.random, r.applications...)
	return r.pause(a.name, a.Process)
}

func (r *trial) restartGateway() mishap {
	i := r.random.IntN(len(r.gateways))
	return mishap{victim: fmt.Sprint("gateway ", i), what: "restarts", run: func() {
		g := r.gateways[i]
		_ = g.Stop() // without a quorum, it cannot leave in order
		if err := g.Start(r.t.Context()); err != nil {
			r.t.Error(err)
		}
	}}
}

func (r *trial) restartApplication() mishap {
	absence := pick(r.random, 0, longestAbsence/4, longestAbsence)
	return r.restart(pick(r.random, r.applications...), r.random.IntN(6) == 0, absence)
}

// restart ends when the new process has had the time to join.
func (r *trial) restart(a *application, crashes bool, absence time.Duration) mishap {
	const joinTime = 8 * time.Second
	what := fmt.Sprintf("returns after %v; from a crash: %v", absence, crashes)
	return mishap{victim: a.name, what: what, endsMember: true, run: func() {
		if crashes && !a.Exited() {
			a.Kill()
		} else if err := a.leave(); err != nil {
			r.t.Errorf("%s: %v: %s", a.name, err, a.Tail())
			return
		}
		r.pass(absence)
		a.start(r.t)
		r.pass(joinTime)
	}}
}

// lossKinds say which replies may be lost.
var lossKinds = map[string][]kmsg.Key{
	"assignments": {kmsg.ConsumerGroupHeartbeat},
	"groups": {
		kmsg.ConsumerGroupHeartbeat, kmsg.JoinGroup, kmsg.SyncGroup, kmsg.Heartbeat, kmsg.OffsetCommit,
		kmsg.OffsetFetch,
	},
	"transactions": {kmsg.InitProducerID, kmsg.Produce, kmsg.TxnOffsetCommit, kmsg.EndTxn, kmsg.Envelope},
}

func (r *trial) loseReplies() mishap {
	kind := pick(r.random, "assignments", "assignments", "groups", "transactions")
	return r.lose(kind, max(r.length(), rebalanceTime), pick(r.random, 0, briefSilence, longestPause))
}

// lose takes each reply of one kind, unless it has taken an equal one before. The connection is
// reset after a silence, or when the fault ends.
func (r *trial) lose(kind string, length, silence time.Duration) mishap {
	var taken sync.Map
	takes := func(key kmsg.Key, version int16, body []byte) bool {
		if !slices.Contains(lossKinds[kind], key) || kind == "assignments" && !hasPartitions(version, body) {
			return false
		}
		_, isRepeated := taken.LoadOrStore(string(body), true)
		return !isRepeated
	}
	what := fmt.Sprintf("loses replies of %s for %v; each with a silence of %v", kind, length, silence)
	return mishap{victim: "the network", what: what, run: func() {
		over := make(chan struct{})
		defer close(over)
		r.relays.loss.Store(&loss{takes: takes, silence: silence, over: over})
		r.pass(length)
		r.relays.loss.Store(nil)
	}}
}

func hasPartitions(version int16, body []byte) bool {
	reply := kmsg.ConsumerGroupHeartbeatResponse{Version: version}
	const headerTags = 1
	return reply.ReadFrom(body[headerTags:]) == nil && reply.Assignment != nil && len(reply.Assignment.Topics) > 0
}
