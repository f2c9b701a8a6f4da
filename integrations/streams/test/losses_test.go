package test

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/streams/export"
	"github.com/btrlog/btrlog/integrations/streams/files"
	"github.com/btrlog/btrlog/integrations/streams/order"
	"github.com/btrlog/btrlog/integrations/streams/proof"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/own"
)

// pipeline is a log with a group, an export and a signer, and a ledger of what they have told.
type pipeline struct {
	t      *testing.T
	c      *cluster.Cluster
	lake   string
	signer *proof.Signer

	added    int
	places   map[order.Place]string
	exported []string // LSN and data
	signed   []proof.Checkpoint
}

// recorder notes the records that its sink has taken.
type recorder struct {
	export.Sink
	into *[]string
}

func (r recorder) Write(ctx context.Context, b export.Batch) error {
	for _, record := range b.Records {
		*r.into = append(*r.into, fmt.Sprintf("%020d=%s", record.LSN, record.Data))
	}
	return r.Sink.Write(ctx, b)
}

// step adds a record, and has it ordered, exported and signed by new processes. It returns the data
// of all records that the group has.
func (p *pipeline) step() (all []string) {
	t, client := p.t, p.c.Client()
	ctx := cluster.Patient(t)
	p.added++
	add(t, client, "log", fmt.Sprint(p.added))
	log := p.c.Reader(client, "log")
	tail := must(log.Tail(ctx))(t)

	g := must(order.Open(ctx, client, "group"))(t)
	merging, stop := context.WithCancel(ctx)
	var merger sync.WaitGroup
	merger.Go(func() {
		if err := g.Merge(merging, order.MergeOptions{Logger: cluster.Logger(t)}); err != nil {
			t.Error(err)
		}
	})
	place, err := g.Place(ctx, log.ID(), tail)
	stop()
	merger.Wait()
	cluster.Must(t, err)
	for r, err := range g.ReadCrossingGaps(ctx, order.ReadOptions{}, func(order.Gap) error { return nil }) {
		data := string(must(r, err)(t).Data)
		if before, given := p.places[r.Place]; given && before != data {
			t.Fatalf("place %d had the record %s, and now has %s", r.Place, before, data)
		}
		p.places[r.Place] = data
		all = append(all, data)
	}
	equal(t, p.places[place], fmt.Sprint(p.added))

	options := export.Options{CrossGaps: true, Logger: cluster.Logger(t)}
	sink := recorder{Sink: files.New(files.InDirectory(p.lake), files.JSONLines), into: &p.exported}
	cluster.Must(t, export.Run(ctx, client, "log", sink, options))
	if len(p.exported) != p.added || !slices.IsSorted(p.exported) {
		t.Fatalf("after %d records, the export has taken %v; want each once", p.added, p.exported)
	}

	options.Stored = true
	p.signer = &proof.Signer{Client: client, Key: p.signer.Key, Kept: p.signer.Kept, CrossGaps: true}
	cluster.Must(t, export.Run(ctx, client, "log", p.signer, options))
	now := must(proof.Parse(p.signer.Kept))(t)
	equal(t, now.Last, tail)
	cluster.Must(t, proof.Audit(ctx, client, now, proof.AuditOptions{}))
	for _, earlier := range p.signed {
		if earlier.First != now.First && earlier.Last >= now.First {
			t.Fatalf("the trees %+v and %+v overlap", earlier, now)
		}
	}
	p.signed = append(p.signed, now)
	return all
}

func TestGroupsExportsAndProofsSurviveEveryDisaster(t *testing.T) {
	t.Parallel()
	// Each begins with one record in the bucket, and returns the records that must be left.
	disasters := map[string]func(*pipeline) []string{
		"two disks lost": func(p *pipeline) []string {
			p.step()
			tail := must(p.c.Reader(p.c.Client(), "log").Tail(p.t.Context()))(p.t)
			wait.For(p.t, "n1 to have the record", func() bool { return p.c.HoldsOf("n1", "log", tail) })
			p.c.LoseDisks("n2", "n3")
			p.c.AcceptLoss("n2", "n3")
			return []string{"1", "2"}
		},
		"two disks and a tail lost": func(p *pipeline) []string {
			p.c.NodeStore.ArchiveDown.Store(true)
			p.c.Stop("n1")
			p.step()
			p.c.LoseDisks("n2", "n3")
			p.c.Start("n1")
			p.c.AcceptLoss("n2", "n3")
			return []string{"1"}
		},
		"all nodes lost twice": func(p *pipeline) []string {
			for range 2 {
				p.c.NodeStore.ArchiveDown.Store(true)
				p.step()
				p.c.LoseDisks(cluster.Three...)
				p.c.AcceptLoss(cluster.Three...)
			}
			return []string{"1"}
		},
		"an older bucket": func(p *pipeline) []string {
			older := p.c.CopyBucket()
			p.step()
			p.c.LoseDisks(cluster.Three...)
			p.c.RestoreBucket(older)
			p.c.AcceptLoss(cluster.Three...)
			return []string{"1"}
		},
	}
	for name, disaster := range disasters {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := cluster.New(t, cluster.Three...)
			client := c.Client()
			p := &pipeline{t: t, c: c, lake: t.TempDir(), places: map[order.Place]string{}}
			p.signer, _ = newSigner(t, client)
			c.Create(client, "log", btrlog.LogOptions{})
			g := must(order.Create(t.Context(), client, "group", btrlog.LogOptions{}))(t)
			cluster.Must(t, g.Join(t.Context(), "log"))
			p.step()
			c.ArchiveAll()

			want := disaster(p)
			for range 2 { // what is added after the disaster survives another
				got := p.step()
				want = append(want, fmt.Sprint(p.added))
				equal(t, fmt.Sprint(got), fmt.Sprint(want))
				c.ArchiveAll()
				c.LoseDisks(cluster.Three...)
				c.AcceptLoss(cluster.Three...)
			}
		})
	}
}

func TestPlainReadsAndExportsStopAtAnAcceptedLoss(t *testing.T) {
	c, client, g := smallGroup(t)
	ctx := cluster.Patient(t)
	b := c.Reader(client, "b")
	cluster.Must(t, client.Discard(ctx, "b", b.ID(), btrlog.LostRange{From: 1, To: 1}))
	got, err := read(t, g, order.ReadOptions{})
	sameOrder(t, got, "1=a1 2=a2")
	fails(t, err, btrlog.ErrDataLoss, "log b", "place 4")
	sink := files.New(files.InDirectory(t.TempDir()), files.JSONLines)
	fails(t, export.Run(ctx, client, "b", sink, export.Options{}), btrlog.ErrDataLoss)

	_, err = own.Copy(ctx, client, "group", client, "copy", own.CopyOptions{Formats: []own.Format{order.Format()}})
	fails(t, err, btrlog.ErrInvalid, "it is a group")
}

func TestAGroupGoesOnBehindADiscardedRecord(t *testing.T) {
	c, client, g := smallGroup(t)
	ctx := cluster.Patient(t)
	stranger := client.As(btrlog.Mark{Kind: "group"})
	w := c.Writer(stranger, "group")
	stray := cluster.Fill(t, w, 1)
	add(t, client, "b", "b2")
	fails(t, g.Leave(ctx, "b"), order.ErrNotGroup, fmt.Sprint("btrlog log discard --from ", stray))
	cluster.Must(t, stranger.Discard(ctx, "group", w.Info().ID, btrlog.LostRange{From: stray, To: stray}))
	cluster.Must(t, g.Leave(ctx, "b"))
	var all []string
	report := func(gap order.Gap) error {
		all = append(all, fmt.Sprint(gap))
		return nil
	}
	for r, err := range g.ReadCrossingGaps(ctx, order.ReadOptions{From: 4}, report) {
		all = append(all, fmt.Sprintf("%d=%s", must(r, err)(t).Place, r.Data))
	}
	equal(t, fmt.Sprint(all), "[4=a3 {5 1000000000000004 group} 1000000000000005=b2]")
}
