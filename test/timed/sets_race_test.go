//go:build btrlog_synctest

package timed_test

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/base/slowlock"
	"github.com/btrlog/btrlog/internal/network/hostnet"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/memnet"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/lab/rig/testseed"
	"github.com/btrlog/btrlog/own"
)

var (
	setMembers = flag.Int("set-members", 4, "the members of the set for which hosts race")
	setStrikes = flag.Int("set-strikes", 3, "how often its owner is killed or paused")
)

// contest is an owner and three standbys of one set, and what they have acknowledged.
type contest struct {
	*cluster.Cluster
	hosts   []*contender // only the test uses them
	started int
	running sync.WaitGroup
	paused  sync.Map // has the addresses of hosts

	mu      sync.Mutex
	tried   int
	history []int  // the longest state that was acknowledged
	newest  uint64 // the last generation that has served
	owner   *contender
}

// contender is one host.
type contender struct {
	numbers
	addr    netip.Addr
	host    *memnet.Host
	wire    *cluster.Tripwire
	stop    func()
	serving atomic.Bool
	// ambush, if not nil, is called just before it tries to take over.
	ambush atomic.Pointer[func()]
}

func (c *contest) start() {
	c.started++
	h := &contender{addr: netip.AddrFrom4([4]byte{127, 0, 2, byte(c.started)})}
	h.host = c.Network().Host(h.addr)
	h.wire = &cluster.Tripwire{Store: &cluster.DistantStore{Store: c.Store}}
	ctx, cancel := context.WithCancel(hostnet.With(c.T.Context(), h.host))
	h.stop = cancel
	settings := btrlog.Config{Store: h.wire, Credentials: c.Admin(), Logger: cluster.Logger(c.T)}
	client, err := btrlog.Connect(ctx, settings)
	cluster.Must(c.T, err)

	cfg := setConfig(c.T, "db", *setMembers, &h.numbers)
	cfg.Config.Permit = func() error {
		if ambush := h.ambush.Swap(nil); ambush != nil {
			(*ambush)()
		}
		return nil
	}
	c.hosts = append(c.hosts, h)
	c.running.Go(func() {
		defer func() { _ = client.Close() }() // its host is dead
		err := own.RunSet(ctx, client, cfg, func(ctx context.Context, set *own.Set) error {
			c.serve(ctx, h, set)
			return nil
		})
		if err != nil {
			c.T.Errorf("a host has ended: %v", err)
		}
	})
}

func (c *contest) serve(ctx context.Context, h *contender, set *own.Set) {
	h.serving.Store(true)
	defer h.serving.Store(false)
	var working sync.WaitGroup
	var state slowlock.Mutex // guards the host's numbers
	for worker := range *setMembers {
		working.Go(func() {
			for pause(ctx, rand.N(time.Duration(*setMembers)*20*time.Millisecond)) {
				c.commit(ctx, h, set, worker, &state)
			}
		})
	}
	working.Go(func() {
		for pause(ctx, rand.N(5*time.Second)) {
			state.Lock()
			last, snapshot := set.Last(), h.snapshot()
			state.Unlock()
			_ = set.Checkpoint(ctx, last, snapshot) // a strike may interrupt it
		}
	})
	working.Wait()
}

func pause(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return ctx.Err() == nil
	case <-ctx.Done():
		return false
	}
}

// commit adds a number. If all acknowledged states are prefixes of one history, then nothing was
// lost, and no two hosts have committed beside each other.
func (c *contest) commit(ctx context.Context, h *contender, set *own.Set, worker int, state sync.Locker) {
	c.mu.Lock()
	c.tried++
	number := c.tried
	c.mu.Unlock()

	state.Lock()
	position, err := set.Append(ctx, worker, fmt.Append(nil, number))
	if err == nil {
		h.all = append(h.all, number)
	}
	has := h.all
	state.Unlock()
	if err != nil || set.Sync(ctx, position) != nil {
		return
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	common := min(len(has), len(c.history))
	if !slices.Equal(has[:common], c.history[:common]) {
		c.T.Errorf("generation %d has acknowledged a state that contradicts an earlier one", set.Generation())
	}
	if len(has) > common {
		c.history = has
	}
	if set.Generation() == c.newest && c.owner != h {
		c.T.Errorf("two hosts have the generation %d", c.newest)
	}
	if set.Generation() > c.newest {
		c.newest = set.Generation()
		c.owner = h
	}
}

// awaitOwner returns the host that has acknowledged a commit in a later generation.
func (c *contest) awaitOwner(after uint64) (owner *contender, generation uint64) {
	c.T.Helper()
	wait.For(c.T, "a new owner", func() bool {
		c.mu.Lock()
		defer c.mu.Unlock()
		owner, generation = c.owner, c.newest
		return generation > after
	})
	return owner, generation
}

func (c *contest) kill(h *contender) {
	h.stop()
	h.wire.Cut()
	h.host.Kill()
	c.hosts = slices.DeleteFunc(c.hosts, func(other *contender) bool { return other == h })
	c.start()
}

func (c *contest) isPaused(addr netip.Addr) bool {
	_, paused := c.paused.Load(addr)
	return paused
}

// pauseAt stops a host's packets and requests at one of its next moments, unless armed has ended by
// then. The requests go on when pausing ends.
func (c *contest) pauseAt(armed, pausing context.Context, h *contender, moment int) {
	h.wire.Arm(moment, func() {
		if armed.Err() == nil {
			c.paused.Store(h.addr, true)
			<-pausing.Done()
		}
	})
}

// strike kills or pauses the owner. It may also pause the first standby that takes over, at any of
// the requests of that takeover. The paused hosts return when they have a successor.
func (c *contest) strike(random *rand.Rand, owner *contender, generation uint64) (*contender, uint64) {
	pausing, resume := context.WithCancel(c.T.Context())
	defer resume()
	armed, disarm := context.WithCancel(pausing)
	defer disarm()

	if random.IntN(2) == 0 {
		moment := 1 + random.IntN(10*(*setMembers+2))
		var taken atomic.Bool
		for _, h := range c.hosts {
			ambush := func() {
				if armed.Err() == nil && !taken.Swap(true) {
					c.pauseAt(armed, pausing, h, moment)
				}
			}
			h.ambush.Store(&ambush)
		}
	}
	if random.IntN(2) == 0 {
		c.kill(owner)
	} else {
		owner.ambush.Store(nil)
		c.paused.Store(owner.addr, true)
		c.pauseAt(pausing, pausing, owner, 1)
	}

	owner, generation = c.awaitOwner(generation)
	disarm()
	if c.isPaused(owner.addr) {
		return c.awaitOwner(generation)
	}
	return owner, generation
}

func TestRacingStandbysLeaveASetOneOwner(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		random := rand.New(rand.NewPCG(testseed.Of(t), 0))
		c := &contest{Cluster: cluster.New(t, cluster.Three...)}
		t.Cleanup(c.running.Wait)
		c.Network().SetCuts(func(a, b netip.Addr) bool { return c.isPaused(a) || c.isPaused(b) })
		for range 4 {
			c.start()
		}

		owner, generation := c.awaitOwner(0)
		for strike := range *setStrikes {
			owner, generation = c.strike(random, owner, generation)
			c.paused.Clear()
			<-time.After(3 * time.Second) // for the replaced hosts to do their worst

			serving := slices.DeleteFunc(slices.Clone(c.hosts), func(h *contender) bool { return !h.serving.Load() })
			if _, newest := c.awaitOwner(0); newest != generation || len(serving) != 1 || serving[0] != owner {
				t.Fatalf("after strike %d, want generation %d alone, but %d hosts serve, and the newest has %d",
					strike, generation, len(serving), newest)
			}
		}

		c.mu.Lock()
		defer c.mu.Unlock()
		t.Logf("%d members, %d strikes, %d generations, %d acknowledged records",
			*setMembers, *setStrikes, generation, len(c.history))
	})
}

func TestATakeoverOfASetTakesFewSerialRequests(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		c := cluster.NewPlain(t, cluster.OneShard, cluster.Three...)
		cfg := setConfig(t, "db", *setMembers, new(numbers))
		first, err := own.AcquireSet(cluster.Patient(t), c.Client(), cfg)
		cluster.Must(t, err)
		for member := range *setMembers {
			_, err := first.Append(cluster.Patient(t), member, []byte("1"))
			cluster.Must(t, err)
		}
		cluster.Must(t, first.Close(cluster.Patient(t)))

		store := &cluster.DistantStore{Store: c.Store}
		client := c.Client(func(cfg *btrlog.Config) { cfg.Store = store })
		ready, permitted, result := make(chan struct{}), make(chan struct{}), make(chan error)
		cfg.Config.Permit = func() error {
			close(ready)
			<-permitted
			return nil
		}
		go func() {
			_, err := own.AcquireSet(t.Context(), client, cfg)
			result <- err
		}()
		<-ready
		// The control log takes three, the claim two, and the other logs three.
		store.WantSerial(t, "the takeover of a set", 8, func() {
			close(permitted)
			cluster.Must(t, <-result)
		})
	})
}
