package region

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/lab/rig/ledger"
)

// program is software that keeps its state in logs, on one site.
type program interface {
	// create starts it for the first time.
	create(context.Context) error
	// resume starts it in the logs' new home, checks its integrity, and returns its rows.
	resume(context.Context, arrival) (rows string, _ error)
	// connect starts its load, and the client of its ledger.
	connect(context.Context) (ledger.Put, error)
	// confirm checks what must hold once it has acknowledged new writes.
	confirm(context.Context) error
}

// copyReader is a program that can use the copies of its logs.
type copyReader interface {
	// readCopy returns the rows, and checks their integrity. It runs on a site of its own.
	readCopy(context.Context) (rows string, _ error)
}

// arrival describes how a program's logs have come to their new home.
type arrival struct {
	previous program
	promoted bool
	// completeUpTo is the time before which no acknowledged write may be lost.
	completeUpTo time.Time
}

type kind struct {
	name  string
	lanes int64
	on    func(*site) program
}

var kinds = []kind{
	{name: "postgres", lanes: 1, on: func(s *site) program { return &postgres{site: s} }},
	{name: "sqlite", lanes: 1, on: func(s *site) program { return &sqlite{site: s} }},
	{name: "mount", lanes: 1, on: func(s *site) program { return &mount{site: s} }},
	{name: "kafka", lanes: 3, on: func(s *site) program { return &kafka{site: s} }},
	{name: "group", lanes: 2, on: func(s *site) program { return &group{site: s} }},
}

// instance is a program on a site, with its ledger and its client.
type instance struct {
	kind
	site    *site
	program program
	ledger  *ledger.Ledger
	// succeeded is when it had committed its first writes in a new home.
	succeeded time.Time
	client    *ledger.Load // nil before startClient
}

// newLedger returns a ledger in which some values exceed a datagram.
func newLedger(lanes int64) *ledger.Ledger { return &ledger.Ledger{Lanes: lanes, LargeBytes: 8 << 10} }

func (k kind) place(r *Region) (*instance, error) {
	s, err := r.newSite(k.name)
	if err != nil {
		return nil, err
	}
	return &instance{kind: k, site: s, program: k.on(s), ledger: newLedger(k.lanes)}, nil
}

func (in *instance) create(ctx context.Context) error {
	return inOrder(ctx, in.program.create, in.startClient, in.awaitWrites)
}

// succeed takes over from the instance in the logs' former home.
func (in *instance) succeed(ctx context.Context, old *instance, a arrival) error {
	a.previous = old.program
	rows, err := in.program.resume(ctx, a)
	if err != nil {
		return err
	}
	if in.ledger, err = old.ledger.CheckPrefix(rows, a.completeUpTo); err != nil {
		return err
	}
	err = inOrder(ctx, in.startClient, in.awaitWrites)
	in.succeeded = time.Now()
	return err
}

// startClient writes until a write fails or the instance is destroyed.
func (in *instance) startClient(ctx context.Context) error {
	ctx = context.WithoutCancel(ctx)
	put, err := in.program.connect(ctx)
	if err != nil {
		return err
	}
	session := ledger.Session{Put: put, Close: func() {}} // the site ends its programs
	connected := func(context.Context) (ledger.Session, error) { return session, nil }
	in.client = in.ledger.Start(ctx, 1, in.site.region.writeEvery(), connected)
	return nil
}

// clientError returns nil while the client goes on.
func (in *instance) clientError() error { return in.client.Err() }

func (in *instance) stopClient() {
	if in.client != nil {
		in.client.Stop()
	}
}

func (in *instance) awaitWrites(ctx context.Context) error {
	err := in.client.Await(ctx, 10)
	if err != nil {
		return err
	}
	return in.program.confirm(ctx)
}

// awaitRedirection waits until the program has told its operator where its logs have gone.
func (in *instance) awaitRedirection(ctx context.Context) error {
	home := in.site.region.other.Nodes.Addresses()[0]
	return wait.Poll(ctx, "an error that names the new home", func() (bool, error) {
		return strings.Contains(fmt.Sprint(in.site.output(), in.clientError()), home), nil
	})
}

// useCopy reads the program's rows from the other region, while it goes on writing.
func (in *instance) useCopy(ctx context.Context, completeUpTo time.Time) error {
	if _, can := in.program.(copyReader); !can {
		return nil
	}
	s, err := in.site.region.other.newSite(in.name + "-copy")
	if err != nil {
		return err
	}
	rows, err := in.on(s).(copyReader).readCopy(ctx)
	if err != nil {
		return err
	}
	if _, err := in.ledger.CheckPrefix(rows, completeUpTo); err != nil {
		return err
	}
	return s.destroy()
}

func (in *instance) destroy() error {
	defer in.stopClient()
	return in.site.destroy()
}
