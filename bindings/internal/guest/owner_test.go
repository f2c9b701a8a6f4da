package guest

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

func try(op Op) error {
	r, err := Call(&op)
	for errors.Is(err, errAgain) {
		r, err = Resume(r.Handle)
	}
	return err
}

func connect(t *testing.T, nodes *cluster.Cluster, more ...[2]string) Handle {
	h := do(t, Op{Code: opConnect, Options: append(more, [2]string{"nodes", nodes.Address("n1")})}).Handle
	t.Cleanup(func() { _ = try(Op{Code: opClose, Handle: h}) })
	return h
}

func TestAKindProtectsItsLog(t *testing.T) {
	nodes := cluster.NewPlain(t, nil, cluster.Three...)
	owner, stranger := connect(t, nodes, [2]string{"kind", "shop"}), connect(t, nodes)
	do(t, Op{Code: opCreate, Handle: owner, Text: "log", Options: [][2]string{{"label", "orders"}}})
	w := do(t, Op{Code: opOpenWriter, Handle: owner, Text: "log"}).Handle
	lsn := do(t, Op{Code: opAppend, Handle: w, Records: [][]byte{{1}, {2}, {3}}}).Number
	do(t, Op{Code: opSync, Handle: w, Number: lsn})
	for _, code := range []OpCode{opOpenWriter, opTrim} {
		err := try(Op{Code: code, Handle: stranger, Text: "log", Number: 2, Timeout: wait.Patience})
		if !errors.Is(err, btrlog.ErrWrongKind) {
			t.Errorf("a stranger's operation %d ends with %v", code, err)
		}
	}
	do(t, Op{Code: opSetHold, Handle: stranger, Text: "log", Options: [][2]string{{"name", "h"}, {"from_lsn", "2"}}})
	ofAnother := Op{Code: opTrim, Handle: owner, Text: "log", Number: 2, Options: [][2]string{{"log_id", "7"}},
		Timeout: wait.Patience}
	if err := try(ofAnother); !errors.Is(err, btrlog.ErrReplaced) {
		t.Errorf("a trim for another id ends with %v", err)
	}
	trim := Op{Code: opTrim, Handle: stranger, Text: "log", Number: 4,
		Options: [][2]string{{"kind", "shop"}, {"up_to_holds", "true"}}}
	if got := do(t, trim).Number; got != 2 {
		t.Errorf("the trim went to LSN %d, want the hold's 2", got)
	}
	info := string(do(t, Op{Code: opInfo, Handle: stranger, Text: "log"}).Bytes)
	if !strings.Contains(info, "\nkind=shop\n") || !strings.Contains(info, "\nlabel=orders\n") {
		t.Errorf("the info lacks the mark:\n%s", info)
	}
}

func TestAStandbyTakesOverOnlyFromAnUnhealthyOwner(t *testing.T) {
	nodes := cluster.NewPlain(t, nil, cluster.Three...)
	kind := [2]string{"kind", "shop"}
	first, second := connect(t, nodes, kind), connect(t, nodes, kind)
	do(t, Op{Code: opCreate, Handle: first, Text: "log"})

	// This owner is idle, and the library sends its heartbeats.
	w := do(t, Op{Code: opOpenWriter, Handle: first, Text: "log", Options: [][2]string{{"force", "true"}}}).Handle
	standBy := Op{Code: opOpenWriter, Handle: second, Text: "log", Timeout: 5 * time.Second,
		Options: [][2]string{{"stand_by", "true"}, {"takeover_after", "3s"}}}
	if err := try(standBy); !errors.Is(err, btrlog.ErrUnavailable) || Heartbeat(w) != nil {
		t.Fatalf("beside an idle owner, the standby ends with %v, and the owner with %v", err, Heartbeat(w))
	}

	// This one never says that it is healthy.
	w = do(t, Op{Code: opOpenWriter, Handle: first, Text: "log",
		Options: [][2]string{{"force", "true"}, {"healthy_for", "100ms"}}}).Handle
	standBy.Timeout = wait.Patience
	do(t, standBy)
	wait.For(t, "the owner to learn of it", func() bool { return errors.Is(Heartbeat(w), btrlog.ErrFenced) })
}

func TestOwnersAndPlainWritersHaveGenerations(t *testing.T) {
	nodes := cluster.NewPlain(t, nil, cluster.Three...)
	client := connect(t, nodes)
	force := [2]string{"force", "true"}
	for _, kind := range []string{"", "shop"} {
		log := "log" + kind
		open := func(options ...[2]string) error {
			options = append(options, [2]string{"kind", kind})
			return try(Op{Code: opOpenWriter, Handle: client, Text: log, Options: options, Timeout: wait.Patience})
		}
		do(t, Op{Code: opCreate, Handle: client, Text: log, Options: [][2]string{{"kind", kind}}})
		cluster.Must(t, open(force, [2]string{"generation", "2"}))
		if err := open(force, [2]string{"generation", "1"}); !errors.Is(err, btrlog.ErrFenced) {
			t.Errorf("kind %q: a replaced owner ends with %v", kind, err)
		}
		if err := open(); !errors.Is(err, btrlog.ErrInvalid) {
			t.Errorf("kind %q: a writer without a generation ends with %v", kind, err)
		}
		cluster.Must(t, open(force))
		info := string(do(t, Op{Code: opInfo, Handle: client, Text: log}).Bytes)
		if !strings.Contains(info, "\ngeneration=2\n") {
			t.Errorf("the info lacks the generation:\n%s", info)
		}
	}
}

func TestAHoleCutsTheTailBehindIt(t *testing.T) {
	lost := []btrlog.LostRange{
		{From: 3, To: 4, Epoch: 2}, {From: 7, To: 7, Epoch: 3}, {From: 9, To: 20, Epoch: 4, Skipped: true},
		{From: 30, To: 40, Epoch: 5, Skipped: true}, {From: 50, To: 50, Epoch: 6},
	}
	if got := join(lostTails(btrlog.LogInfo{Lost: lost}), rangeText); got != "3-20,30-40" {
		t.Errorf("the lost tails are %s", got)
	}
}
