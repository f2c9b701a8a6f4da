package timed_test

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/own"
)

// numbers is the state of a set whose records are numbers.
type numbers struct {
	all    []int
	resets int
}

func (n *numbers) Reset(_ context.Context, snapshot []byte) error {
	n.all = nil
	n.resets++
	if len(snapshot) == 0 {
		return nil
	}
	return json.Unmarshal(snapshot, &n.all)
}

func (n *numbers) Apply(_ int, r btrlog.Record) error {
	number, err := strconv.Atoi(string(r.Data))
	n.all = append(n.all, number)
	return err
}

func (n *numbers) snapshot() []byte {
	text, _ := json.Marshal(n.all) // numbers cannot fail
	return text
}

var setMark = btrlog.Mark{Kind: "test"}

func setConfig(t *testing.T, name string, members int, state own.SetState) own.SetConfig {
	t.Helper()
	cfg := own.Config{Log: name, Mark: setMark, Create: &btrlog.LogOptions{}, TakeoverAfter: time.Second,
		Logger: cluster.Logger(t)}
	return own.SetConfig{Config: cfg, Members: members, State: state}
}

// threeMembers is the size of the sets in most tests.
const threeMembers = 3

// setOwner is a host that has taken a set by force.
type setOwner struct {
	*own.Set
	t     *testing.T
	state *numbers
}

// forceSet takes a set over, and checks the numbers that it has.
func forceSet(t *testing.T, client *btrlog.Client, name string, want ...int) *setOwner {
	t.Helper()
	o := &setOwner{t: t, state: new(numbers)}
	cfg := setConfig(t, name, threeMembers, o.state)
	cfg.Config.Force = true
	var err error
	o.Set, err = own.AcquireSet(cluster.Patient(t), client, cfg)
	cluster.Must(t, err)
	if !slices.Equal(o.state.all, want) {
		t.Fatalf("set %s has the numbers %v, want %v", name, o.state.all, want)
	}
	return o
}

// add commits numbers. Each goes to the member with its remainder.
func (o *setOwner) add(all ...int) *setOwner {
	o.t.Helper()
	for _, number := range all {
		_, err := o.Append(cluster.Patient(o.t), number%threeMembers, fmt.Append(nil, number))
		cluster.Must(o.t, err)
		o.state.all = append(o.state.all, number)
	}
	cluster.Must(o.t, o.Sync(cluster.Patient(o.t), o.Last()))
	return o
}

func (o *setOwner) checkpoint() error {
	return o.Checkpoint(cluster.Patient(o.t), o.Last(), o.state.snapshot())
}

func (o *setOwner) close() {
	o.t.Helper()
	cluster.Must(o.t, o.Close(cluster.Patient(o.t)))
}

// standByForSet runs a standby, and returns a function that waits for its takeover.
func standByForSet(t *testing.T, client *btrlog.Client, name string) (await func(want ...int) *setOwner) {
	t.Helper()
	state := new(numbers)
	served := make(chan *setOwner)
	ended := make(chan struct{})
	t.Cleanup(func() { <-ended })
	go func() {
		defer close(ended)
		err := own.RunSet(t.Context(), client, setConfig(t, name, threeMembers, state),
			func(ctx context.Context, set *own.Set) error {
				select {
				case served <- &setOwner{Set: set, t: t, state: &numbers{slices.Clone(state.all), state.resets}}:
				case <-ctx.Done():
				}
				<-ctx.Done()
				return nil
			})
		if err != nil {
			t.Errorf("the standby has ended: %v", err)
		}
	}()
	return func(want ...int) (o *setOwner) {
		t.Helper()
		select {
		case o = <-served:
		case <-cluster.Patient(t).Done():
			t.Fatal("the standby does not take over")
		}
		if !slices.Equal(o.state.all, want) {
			t.Fatalf("the standby has the numbers %v, want %v", o.state.all, want)
		}
		return o
	}
}

func through(store *cluster.Tripwire) func(*btrlog.Config) {
	return func(cfg *btrlog.Config) { cfg.Store = store }
}

func logInfo(t *testing.T, client *btrlog.Client, name string) btrlog.LogInfo {
	t.Helper()
	info, err := client.Info(cluster.Patient(t), name)
	cluster.Must(t, err)
	return info
}
