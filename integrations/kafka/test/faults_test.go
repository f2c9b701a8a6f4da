package test

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/btrlog/btrlog/integrations/kafka/internal/lab"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/lab/rig/process"
)

const faultPartitions = 6

// closedProducer matches the errors of a send that Java's producer refuses because it is closed.
var closedProducer = regexp.MustCompile("Producer closed while send in progress|after producer has been closed")

type place struct {
	Partition int32
	Offset    int64
}

// history is what VerifiableProducer and VerifiableConsumer have reported.
type history struct {
	sync.Mutex
	t               *testing.T
	values          map[place]string
	acked, consumed [faultPartitions]int64 // the next offsets
	acks            int
}

func (h *history) see(at place, value string) {
	if old, seen := h.values[at]; seen && old != value {
		h.t.Errorf("the record at %+v was %s, and is now %s", at, old, value)
	}
	h.values[at] = value
}

// follow returns a function that stops the tool, and waits for its last report.
func (h *history) follow(tool string) (stop func()) {
	p := process.Options{Pipes: true}.MustStart(h.t, lab.Java(strings.Fields("org.apache.kafka.tools."+tool)...))
	var stopping atomic.Bool
	var reading sync.WaitGroup
	reading.Go(func() {
		next := map[int32]int64{}
		for in := json.NewDecoder(p.Out); ; {
			var e struct {
				place
				Name, Value, Message string
			}
			if in.Decode(&e) != nil {
				return
			}
			h.Lock()
			switch e.Name {
			case "producer_send_error":
				// On a signal, the tool closes its producer while it may be beginning a send. That
				// record never leaves, and reread checks that the topic lacks it.
				if !stopping.Load() || !closedProducer.MatchString(e.Message) {
					h.t.Errorf("the producer gave up on %s: %s", e.Value, e.Message)
				}
			case "producer_send_success":
				h.see(e.place, e.Value)
				h.acks++
				h.acked[e.Partition] = max(h.acked[e.Partition], e.Offset+1)
			case "partitions_assigned":
				clear(next)
			case "record_data":
				if want, known := next[e.Partition]; known && e.Offset != want || e.Offset > h.consumed[e.Partition] {
					h.t.Errorf("a consumer jumped to %+v, instead of reading each offset in turn", e.place)
				}
				h.see(e.place, e.Value)
				next[e.Partition] = e.Offset + 1
				h.consumed[e.Partition] = max(h.consumed[e.Partition], e.Offset+1)
			}
			h.Unlock()
		}
	})
	h.t.Cleanup(func() {
		p.Kill()
		reading.Wait()
	})
	return func() {
		stopping.Store(true)
		_ = p.Stop() // Java's exit code names the signal
		reading.Wait()
	}
}

// advance waits until the consumers are so far beyond what is acknowledged now, in every partition.
func (h *history) advance(what string, records int64) {
	h.t.Helper()
	h.Lock()
	before := h.acked
	h.Unlock()
	wait.Until(h.t, wait.Patience, func() string {
		h.Lock()
		defer h.Unlock()
		for i := range before {
			if h.consumed[i] < before[i]+records {
				return fmt.Sprintf("%s: acknowledged %v, then %v; consumed %v", what, before, h.acked, h.consumed)
			}
		}
		return ""
	})
}

func TestVerifiableClientsWithFaults(t *testing.T) {
	f := startFleet(t, 3, "--takeover=2s")
	random := rand.New(rand.NewPCG(*seed, 0))
	f.dial(0).create("t", faultPartitions)
	h := &history{t: t, values: map[place]string{}}
	to := " --topic t --bootstrap-server " + f.seeds()
	to += " --command-config testdata/client.properties"
	stop := h.follow("VerifiableProducer --acks -1 --throughput 500 --repeating-keys 60" + to)
	for range 2 {
		h.follow("VerifiableConsumer --group-id g --verbose" + to)
	}
	// The first three hit a gateway, and the others a node.
	faults := []func(i int) (heal func()){
		func(i int) func() {
			f.gateways[i].Kill()
			return func() { cluster.Must(t, f.gateways[i].Start(t.Context())) }
		},
		f.freeze, f.cutFromNodes,
		func(i int) func() {
			f.Nodes[i].Kill()
			return func() { f.Nodes[i].MustStart(t) }
		},
		func(i int) func() {
			f.Nodes[i].Pause()
			return f.Nodes[i].Resume
		},
		func(i int) func() { return f.cut("", f.Nodes[i].Address) },
	}
	h.advance("the start", 20)
	rounds := 0
	for end := time.Now().Add(*duration); (rounds < 3 || time.Now().Before(end)) && !t.Failed(); rounds++ {
		// Each round hits a gateway and a node at once. Nine rounds have all pairs of faults.
		gateway := random.IntN(3)
		ofNode := 3 + (rounds+rounds/3)%3
		if rounds%2 == 0 {
			gateway = f.dial(gateway).coordinator("g")
		}
		started := time.Now()
		healGateway := faults[rounds%3](gateway)
		healNode := faults[ofNode](random.IntN(3))
		h.advance(fmt.Sprint("round ", rounds), 50)
		t.Logf("faults %d and %d: all partitions flow after %.1f s", rounds%3, ofNode, time.Since(started).Seconds())
		healGateway()
		healNode()
		for i := range f.gateways {
			wait.For(t, "the gateway's return", func() bool { return !f.dial(i).hangsUp(metadata("t")) })
		}
		h.advance("the healing", 100)
	}
	stop()
	h.advance("the end", 0)
	h.reread(newClient(t, f.seeds(), kgo.ConsumeTopics("t")))
	t.Logf("%d faults, %d acknowledged records", 2*rounds, h.acks)
}

// reread checks that the topic has each of the producer's numbers once, rising in each partition.
func (h *history) reread(c *kgo.Client) {
	h.Lock()
	defer h.Unlock()
	var next [faultPartitions]int64
	var least [faultPartitions]int
	numbers := map[int]bool{}
	for ctx := cluster.Patient(h.t); next != h.acked; {
		fetches := c.PollFetches(ctx)
		cluster.Must(h.t, fetches.Err())
		for r := range fetches.RecordsAll() {
			n := must(strconv.Atoi(string(r.Value)))
			h.see(place{Partition: r.Partition, Offset: r.Offset}, string(r.Value))
			at := fmt.Sprintf("partition %d has the number %d at offset %d", r.Partition, n, r.Offset)
			switch {
			case r.Offset != next[r.Partition]:
				h.t.Fatalf("%s; want offset %d next", at, next[r.Partition])
			case n < least[r.Partition]:
				h.t.Fatalf("%s; want at least %d, as the numbers rise", at, least[r.Partition])
			case numbers[n]:
				h.t.Fatalf("%s; want each number only once", at)
			case n >= h.acks:
				h.t.Fatalf("%s; want only the %d numbers that were acknowledged", at, h.acks)
			}
			next[r.Partition] = r.Offset + 1
			least[r.Partition] = n + 1
			numbers[n] = true
		}
	}
	equal(h.t, "the number of records, which must be that of the acknowledgements", len(numbers), h.acks)
}
