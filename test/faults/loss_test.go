package faults_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/node"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/objstore"
)

// scanAll reads a log up to its tail, skipping lost ranges. It returns the LSNs read and the losses
// reported.
func scanAll(t *testing.T, r *btrlog.Reader, from btrlog.LSN) (got []btrlog.LSN, lost [][2]btrlog.LSN) {
	t.Helper()
	tail, err := r.Tail(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for next := from; next <= tail; {
		for rec, err := range r.Scan(t.Context(), next, tail) {
			var e *btrlog.Error
			switch {
			case err == nil:
				if rec.LSN < next || string(rec.Data) != string(cluster.Payload(rec.LSN)) {
					t.Fatalf("scan from LSN %d gave LSN %d %.60q", next, rec.LSN, rec.Data)
				}
				got = append(got, rec.LSN)
				next = rec.LSN + 1
			case errors.Is(err, btrlog.ErrDataLoss) && errors.As(err, &e):
				if e.From != next || e.To < e.From {
					t.Fatalf("loss at LSN %d is %d to %d: %v", next, e.From, e.To, err)
				}
				lost = append(lost, [2]btrlog.LSN{e.From, e.To})
				next = e.To + 1
			default:
				t.Fatalf("scan at LSN %d: %v", next, err)
			}
		}
	}
	return got, lost
}

func lsns(from, to btrlog.LSN) (out []btrlog.LSN) {
	for ; from <= to; from++ {
		out = append(out, from)
	}
	return out
}

// Two of three disks are lost, and the third lacks some records. The log opens only with
// AcceptLoss. Readers, later writers and the archiver all see exactly the lost ranges.
func TestAcceptLoss(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, "n1", "n2", "n3")
	client := c.Client()
	c.Create(client, "orders", btrlog.LogOptions{Nodes: []string{"n1", "n2", "n3"}, FlushAge: 50 * time.Millisecond})
	end := func(w *btrlog.Writer) { // nothing is sent again after it, to no node that comes back
		t.Helper()
		if err := w.Close(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	first := c.Writer(client, "orders")
	archived := func(n string, want btrlog.LSN) bool {
		for _, s := range c.Nodes[n].Status().Detail {
			for _, l := range s.Logs {
				if btrlog.LSN(l.ArchivedThrough) >= want {
					return true
				}
			}
		}
		return false
	}
	cluster.Fill(t, first, 10) // 1 to 10: in the archive
	wait.For(t, "the first records to be archived", func() bool {
		return archived("n1", 10) && archived("n2", 10) && archived("n3", 10)
	})
	c.NodeStore.ArchiveDown.Store(true)
	cluster.Fill(t, first, 10) // 11 to 20: on all
	wait.For(t, "n1 to have LSN 20", func() bool { return c.Holds("n1", 20) })
	c.Stop("n1")
	cluster.Fill(t, first, 10) // 21 to 30: not on n1
	end(first)
	c.Start("n1")
	old := c.Writer(client, "orders")
	cluster.Fill(t, old, 10) // 31 to 40: on all
	wait.For(t, "n1 to have LSN 40", func() bool { return c.Holds("n1", 40) })
	early := c.Reader(c.Client(), "orders")
	cluster.Check(t, early, 1, 40)
	c.Stop("n1")
	cluster.Fill(t, old, 10) // 41 to 50: only on n2 and n3
	end(old)
	for _, n := range []string{"n2", "n3"} {
		c.Stop(n)
		c.Wipe(n)
	}
	for _, n := range []string{"n1", "n2", "n3"} {
		c.Start(n)
	}
	c.NodeStore.ArchiveDown.Store(false)

	adopt := map[string]string{"n2": "n2", "n3": "n3"}
	open := func(o btrlog.WriterOptions) (*btrlog.Writer, error) {
		return c.Client().OpenWriter(cluster.Patient(t), "orders", o)
	}
	// A blocked open uses up an epoch, so each attempt needs new options.
	blockedOpen := func(reason string, options func() btrlog.WriterOptions) error {
		opener := c.Client()
		return cluster.TimesOut(t, time.Second, func(err error) bool {
			var e *btrlog.Error
			return errors.As(err, &e) && len(e.Missing) == 2 && len(e.Replaced) == 2 && cluster.Mentions(reason)(err)
		}, func(ctx context.Context) error {
			_, err := opener.OpenWriter(ctx, "orders", options())
			return err
		})
	}
	wantMissing := func(what string, err error, missing, replaced []string) {
		t.Helper()
		var e *btrlog.Error
		if !errors.Is(err, btrlog.ErrUnavailable) || !errors.As(err, &e) || !slices.Equal(e.Missing, missing) ||
			!slices.Equal(e.Replaced, replaced) {
			t.Fatalf("%s: %v (missing %v, replaced %v)", what, err, e.Missing, e.Replaced)
		}
	}
	err := blockedOpen("", func() btrlog.WriterOptions { return btrlog.WriterOptions{} })
	wantMissing("a plain open", err, []string{"n2", "n3"}, []string{"n2", "n3"})
	err = blockedOpen("", func() btrlog.WriterOptions { return btrlog.WriterOptions{Replace: adopt} })
	wantMissing("an open that adopts the new disks", err, []string{"n2", "n3"}, []string{"n2", "n3"})

	info, err := client.Info(t.Context(), "orders")
	if err != nil || len(info.Lost) != 0 {
		t.Fatalf("info: %+v, %v", info, err)
	}
	consent := func() *btrlog.AcceptLoss {
		now, err := client.Info(t.Context(), "orders")
		if err != nil {
			t.Fatal(err)
		}
		return &btrlog.AcceptLoss{
			Log:   now.ID,
			Epoch: now.Epoch,
			Gone:  []string{"n2", "n3"},
			Wait:  300 * time.Millisecond,
		}
	}
	for what, change := range map[string]func(o *btrlog.WriterOptions){
		"for another log":            func(o *btrlog.WriterOptions) { o.AcceptLoss.Log++ },
		"of another time":            func(o *btrlog.WriterOptions) { o.AcceptLoss.Epoch-- },
		"that keeps the lost disks":  func(o *btrlog.WriterOptions) { o.Replace = nil },
		"of a node that it has not":  func(o *btrlog.WriterOptions) { o.AcceptLoss.Gone = []string{"n9"} },
		"that waits for longer":      func(o *btrlog.WriterOptions) { o.AcceptLoss.Wait = time.Hour },
		"that waits for the past":    func(o *btrlog.WriterOptions) { o.AcceptLoss.Wait = -1 },
		"with a node in the old set": func(o *btrlog.WriterOptions) { delete(o.Replace, "n3") },
	} {
		o := btrlog.WriterOptions{Replace: map[string]string{"n2": "n2", "n3": "n3"}, AcceptLoss: consent()}
		epoch := o.AcceptLoss.Epoch
		change(&o)
		if _, err := open(o); !errors.Is(err, btrlog.ErrInvalid) {
			t.Errorf("consent %s: %v", what, err)
		}
		if now, err := client.Info(t.Context(), "orders"); err != nil || now.Epoch != epoch {
			t.Errorf("consent %s cost the writer its log", what)
		}
	}
	var a *btrlog.AcceptLoss
	err = blockedOpen("while n3 may answer", func() btrlog.WriterOptions {
		a = consent()
		a.Gone = []string{"n2"}
		return btrlog.WriterOptions{Replace: adopt, AcceptLoss: a}
	})
	wantMissing("an open that may lose n2 alone", err, []string{"n2", "n3"}, []string{"n2", "n3"})
	if !strings.Contains(err.Error(), "nothing is given up while n3 may answer") {
		t.Fatalf("it does not say why: %v", err)
	}
	w, err := c.Client().OpenWriter(t.Context(), "orders", btrlog.WriterOptions{Replace: adopt, AcceptLoss: consent()})
	if err != nil {
		t.Fatal(err)
	}
	skip := btrlog.LSN(protocol.LossSkip)
	lost := w.Info().Lost
	if len(lost) != 2 || lost[0].From != 21 || lost[0].To != 30 || lost[0].Skipped || lost[1].From != 41 ||
		lost[1].To != 40+skip || !lost[1].Skipped ||
		lost[0].Epoch != w.Info().Epoch || time.Since(lost[0].At).Abs() > time.Minute {
		t.Fatalf("lost: %+v", lost)
	}
	if got := w.Info(); got.Start != 41+skip || got.Next != 41+skip {
		t.Fatalf("the log goes on with %+v", got)
	}
	wantLost := [][2]btrlog.LSN{{21, 30}, {41, 40 + skip}}
	last := cluster.Fill(t, w, 10)
	want := slices.Concat(lsns(1, 20), lsns(31, 40), lsns(41+skip, last))
	verify := func(when string, r *btrlog.Reader) {
		t.Helper()
		got, gone := scanAll(t, r, 1)
		if !slices.Equal(got, want) || !slices.Equal(gone, wantLost) {
			t.Fatalf("%s: read %v, lost %v; want %v, %v", when, got, gone, want, wantLost)
		}
		for _, x := range []btrlog.LSN{21, 30, 41, 40 + skip} {
			_, err := r.Read(t.Context(), x, nil)
			var e *btrlog.Error
			if !errors.Is(err, btrlog.ErrDataLoss) || !errors.As(err, &e) || e.From != x ||
				e.To != map[bool]btrlog.LSN{true: 30, false: 40 + skip}[x <= 30] {
				t.Fatalf("%s: read of lost LSN %d: %v", when, x, err)
			}
		}
		for _, x := range []btrlog.LSN{20, 31, 40, 41 + skip} {
			if rec, err := r.Read(t.Context(), x, nil); err != nil || string(rec) != string(cluster.Payload(x)) {
				t.Fatalf("%s: read of LSN %d: %.60q, %v", when, x, rec, err)
			}
		}
	}
	verify("hot", c.Reader(c.Client(), "orders"))
	verify("a reader from before", early)
	follow := func(from, to btrlog.LSN) (n btrlog.LSN, err error) {
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
		defer cancel()
		for rec, err := range c.Reader(c.Client(), "orders").Follow(ctx, from) {
			if err != nil {
				return n, err
			}
			if n = rec.LSN; n == to {
				return n, nil
			}
		}
		return n, nil
	}
	if n, err := follow(15, last); n != 20 || !errors.Is(err, btrlog.ErrDataLoss) {
		t.Fatalf("following from LSN 15 ended at %d: %v", n, err)
	}
	if n, err := follow(41+skip, last); n != last || err != nil {
		t.Fatalf("following from LSN %d ended at %d: %v", 41+skip, n, err)
	}

	// An ordinary takeover, with any two nodes, and no more loss. The consent that was given is
	// spent.
	if _, err := open(btrlog.WriterOptions{Replace: adopt, AcceptLoss: a}); !errors.Is(err, btrlog.ErrInvalid) {
		t.Fatalf("the consent was used twice: %v", err)
	}
	c.Stop("n1")
	w = c.Writer(c.Client(), "orders")
	if got := w.Info(); got.Recovered != last || len(got.Lost) != 0 {
		t.Fatalf("the takeover after the loss: %+v", got)
	}
	last = cluster.Fill(t, w, 10)
	want = append(want, lsns(last-9, last)...)
	c.Start("n1")
	verify("after a takeover", c.Reader(c.Client(), "orders"))

	// Archiving goes on behind what is lost, and the nodes get rid of it.
	wait.For(t, "all to be archived", func() bool {
		return archived("n1", last) && archived("n2", last) && archived("n3", last)
	})
	verify("cold", c.Reader(c.Client(), "orders"))

	// What is trimmed needs no other reason to be gone.
	if info, err = client.Info(t.Context(), "orders"); err != nil || len(info.Lost) != 2 {
		t.Fatalf("info: %+v, %v", info.Lost, err)
	}
	if err := w.Trim(t.Context(), 35); err != nil {
		t.Fatal(err)
	}
	if info, err = client.Info(t.Context(), "orders"); err != nil || len(info.Lost) != 1 ||
		info.Lost[0] != (btrlog.LostRange{
			From:    41,
			To:      40 + skip,
			Epoch:   lost[1].Epoch,
			At:      info.Lost[0].At,
			Skipped: true,
		}) {
		t.Fatalf("info after the trim: %+v, %v", info.Lost, err)
	}
	if _, err := early.Read(t.Context(), 25, nil); !errors.Is(err, btrlog.ErrTrimmed) {
		t.Fatalf("read of an LSN that was lost and is trimmed: %v", err)
	}
}

// An open that may lose records is an ordinary one when that can succeed.
func TestAcceptLossLosesNothingForNothing(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, "n1", "n2", "n3", "n4")
	client := c.Client()
	c.Create(client, "orders", btrlog.LogOptions{Nodes: []string{"n1", "n2", "n3"}, FlushAge: -1})
	old := c.Writer(client, "orders")
	cluster.Fill(t, old, 20)
	c.Stop("n3")
	info, err := client.Info(t.Context(), "orders")
	if err != nil {
		t.Fatal(err)
	}
	w, err := c.Client().OpenWriter(t.Context(), "orders", btrlog.WriterOptions{Replace: map[string]string{"n3": "n4"},
		AcceptLoss: &btrlog.AcceptLoss{
			Log:   info.ID,
			Epoch: info.Epoch,
			Gone:  []string{"n3"},
			Wait:  200 * time.Millisecond,
		}})
	if err != nil {
		t.Fatal(err)
	}
	if got := w.Info(); len(got.Lost) != 0 || got.Next != 21 {
		t.Fatalf("lost for nothing: %+v", got)
	}
	if info, err = client.Info(t.Context(), "orders"); err != nil || len(info.Lost) != 0 {
		t.Fatalf("info: %+v, %v", info.Lost, err)
	}
	cluster.Check(t, c.Reader(client, "orders"), 1, 20)
}

// All disks are lost. The open keeps every archived record, including those above the watermark of
// a failure snapshot (P12).
func TestAcceptLossOfAllDisks(t *testing.T) {
	t.Parallel()
	names := []string{"n1", "n2", "n3"}
	c := cluster.New(t)
	c.Configure = func(cfg *node.Config) { cfg.PeerInterval, cfg.PeerTimeout = 20*time.Millisecond, 2*time.Second }
	for _, n := range names {
		c.Start(n)
	}
	client := c.Client()
	c.Create(client, "orders", btrlog.LogOptions{Nodes: names, FlushAge: -1})
	own := c.Client()
	w := c.Writer(own, "orders")
	cluster.Fill(t, w, 10)
	wait.For(t, "n1 to have LSN 10", func() bool { return c.Holds("n1", 10) })
	c.Stop("n2")
	c.Stop("n3")
	if _, err := w.Append(t.Context(), cluster.Payload(11)); err != nil { // on n1 alone, and not committed
		t.Fatal(err)
	}
	wait.For(t, "LSNs 1 to 11 to be in the archive", func() bool {
		begin, end := false, false // they can be in two objects, which are written in any order
		for o, err := range objstore.All(t.Context(), c.Store.Store, "arch/") {
			if first, last, ok := cluster.RangeOf(o.Key); err == nil && ok {
				begin, end = begin || first == 1, end || last >= 11
			}
		}
		return begin && end
	})
	c.Stop("n1")
	if err := own.Close(); err != nil {
		t.Fatal(err)
	}
	for _, n := range names {
		c.Wipe(n)
		c.Start(n)
	}
	info, err := client.Info(t.Context(), "orders")
	if err != nil {
		t.Fatal(err)
	}
	w, err = c.Client().OpenWriter(t.Context(), "orders", btrlog.WriterOptions{Nodes: names,
		AcceptLoss: &btrlog.AcceptLoss{Log: info.ID, Epoch: info.Epoch, Gone: names, Wait: 200 * time.Millisecond}})
	if err != nil {
		t.Fatal(err)
	}
	skip := btrlog.LSN(protocol.LossSkip)
	if got := w.Info(); len(got.Lost) != 1 || got.Lost[0].From != 12 || got.Lost[0].To != 11+skip || got.Copied == 0 {
		t.Fatalf("%+v", got)
	}
	last := cluster.Fill(t, w, 5)
	got, lost := scanAll(t, c.Reader(c.Client(), "orders"), 1)
	if want := slices.Concat(lsns(1, 11), lsns(12+skip, last)); !slices.Equal(got, want) ||
		!slices.Equal(lost, [][2]btrlog.LSN{{12, 11 + skip}}) {
		t.Fatalf("read %v, lost %v", got, lost)
	}
}
