package test

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/btrlog/btrlog/integrations/kafka/internal/lab"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

const crowdPartitions = 70

// crowd is consumers of the newer protocol in several programs. Each program takes the commands
// "join NAME" and "leave NAME", and prints "MICROSECONDS NAME got|gave PARTITION".
type crowd struct {
	t           *testing.T
	coordinator *wire
	programs    []driven
	members     map[string]int // to its program
	deaths      []handover
}

type handover struct {
	at           int64
	member, verb string
	partition    int
}

// replay returns each partition's owner, and how many partitions were given up so far.
func (c *crowd) replay() (owners map[int]string, given int, conflict string) {
	all := slices.Clone(c.deaths)
	for _, p := range c.programs {
		for line := range strings.Lines(p.Stdout()) {
			if strings.HasSuffix(line, "\n") {
				var h handover
				must(fmt.Sscan(line, &h.at, &h.member, &h.verb, &h.partition))
				all = append(all, h)
			}
		}
	}
	slices.SortStableFunc(all, func(a, b handover) int { return cmp.Compare(a.at, b.at) })
	owners = map[int]string{}
	for _, h := range all {
		switch owner := owners[h.partition]; {
		case h.verb == "gave":
			delete(owners, h.partition)
			given++
		case owner != "":
			return owners, given, fmt.Sprintf("%s has got partition %d, which %s has", h.member, h.partition, owner)
		default:
			owners[h.partition] = h.member
		}
	}
	return owners, given, ""
}

// settle waits until the members have even shares. A conflict stays in the history for good, unless
// the output of one program was only read late.
func (c *crowd) settle() (shares map[string][]int, given int) {
	wait.Until(c.t, wait.Patience, func() (problem string) {
		// On the way there, the shares can be even by chance.
		req := &kmsg.ConsumerGroupDescribeRequest{Groups: []string{"crowd"}}
		g := c.coordinator.ask(req).(*kmsg.ConsumerGroupDescribeResponse).Groups[0]
		if g.State != "Stable" || len(g.Members) != len(c.members) {
			return fmt.Sprintf("the group is %q with %d members: %v", g.State, len(g.Members), errorOf(g.ErrorCode))
		}

		var owners map[int]string
		owners, given, problem = c.replay()
		shares = map[string][]int{}
		for partition, member := range owners {
			shares[member] = append(shares[member], partition)
		}
		sum := 0
		for member := range c.members {
			if extra := len(shares[member]) - crowdPartitions/len(c.members); extra == 0 || extra == 1 {
				sum += len(shares[member])
			}
		}
		if sum < crowdPartitions || len(shares) != len(c.members) {
			return cmp.Or(problem, fmt.Sprint("the shares are ", shares))
		}
		return problem
	})
	return shares, given
}

func (c *crowd) join(member string, program int) {
	c.members[member] = program
	must(fmt.Fprintln(c.programs[program].commands, "join", member))
}

func TestThirtyConsumersJoinLeaveAndDie(t *testing.T) {
	f := startFleet(t, 2, "--takeover=2s")
	w := f.dial(0)
	w.create("crowd", crowdPartitions)
	for name, value := range map[string]string{"heartbeat.interval": "500", "session.timeout": "20000"} {
		r := w.ask(alterGroup("crowd", "consumer."+name+".ms", value)).(*kmsg.IncrementalAlterConfigsResponse)
		code(t, name, r.Resources[0].ErrorCode, nil)
	}
	java := lab.Java("-cp", classes("KAFKA_JARS"), "Crowd", f.seeds()).Args
	python := []string{"python3", "testdata/crowd.py", f.seeds()}
	first := w.coordinator("crowd")
	c := &crowd{t: t, coordinator: f.dial(first), members: map[string]int{}}
	for _, args := range [][]string{java, python, java, python} {
		c.programs = append(c.programs, drive(t, args...))
	}
	for i := range 30 {
		c.join(fmt.Sprint("m", i), []int{0, 1, 0, 1, 0, 1, 2, 3}[i%8])
	}

	// Nobody may give up a partition that a change does not need.
	shares, given := c.settle()
	expect := func(what string, moved func() int) {
		before := given
		shares, given = c.settle()
		equal(t, "the partitions that were given up after "+what, given-before, moved())
	}
	random := rand.New(rand.NewPCG(*seed, 0))
	for range 2 * *scale {
		member := fmt.Sprint("m", random.IntN(30))
		program := c.members[member]
		had := len(shares[member])
		must(fmt.Fprintln(c.programs[program].commands, "leave", member))
		delete(c.members, member)
		expect("a leave", func() int { return had })
		c.join(member, program)
		expect("a join", func() int { return len(shares[member]) })
	}

	c.programs[2].Kill()
	c.programs[3].Kill()
	for member, program := range c.members {
		if program >= 2 {
			delete(c.members, member)
			for _, p := range shares[member] {
				c.deaths = append(c.deaths, handover{at: time.Now().UnixMicro(), verb: "gave", partition: p})
			}
		}
	}
	f.gateways[first].Kill()
	c.coordinator = f.dial(1 - first)
	expect("the death of two programs and the coordinator", func() int { return len(c.deaths) })
}
