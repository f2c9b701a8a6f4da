package test

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/streams/export"
	"github.com/btrlog/btrlog/integrations/streams/files"
	"github.com/btrlog/btrlog/integrations/streams/order"
	"github.com/btrlog/btrlog/integrations/streams/proof"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/violation"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// pipeline is a log with a group, an export and a signer, and a ledger of what they have told.
type pipeline struct {
	t       *testing.T
	c       *cluster.Cluster
	keyFile string
	log     string
	lake    string
	key     string // of the signer
	// stop ends the merger, the exporter and the signer. It is nil unless they run.
	stop func()

	added  int
	places map[order.Place]string
	signed []proof.Checkpoint

	mu       sync.Mutex
	exported []string // LSN and data
	kept     []byte   // the signer's last checkpoint
}

func (p *pipeline) client() *btrlog.Client {
	keys := must(btrlog.LoadKeyRing(p.keyFile))(p.t)
	return p.c.Client(func(cfg *btrlog.Config) { cfg.Keys = keys })
}

func (p *pipeline) group(client *btrlog.Client) *order.Group {
	return must(order.Open(p.t.Context(), client, "group"))(p.t)
}

// begin creates the group, and empties the ledger.
func (p *pipeline) begin() {
	client := p.client()
	g := must(order.Create(p.t.Context(), client, "group", btrlog.LogOptions{}))(p.t)
	cluster.Must(p.t, g.Join(p.t.Context(), p.log))
	signer, _ := newSigner(p.t, client)
	p.key = signer.Key
	p.lake = p.t.TempDir()
	p.places = map[order.Place]string{}
	p.signed, p.exported, p.kept = nil, nil, nil
}

// recorder notes the records that its sink has taken.
type recorder struct {
	export.Sink
	*pipeline
}

func (r recorder) Write(ctx context.Context, b export.Batch) error {
	if err := r.Sink.Write(ctx, b); err != nil {
		return err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, record := range b.Records {
		r.exported = append(r.exported, fmt.Sprintf("%020d=%s", record.LSN, record.Data))
	}
	return nil
}

func (p *pipeline) keep(signed []byte) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.kept = signed
	return nil
}

// start starts a host with two mergers, an exporter and a signer. None of them may end by itself.
func (p *pipeline) start() {
	client := p.client()
	ctx, cancel := context.WithCancel(p.t.Context())
	var programs sync.WaitGroup
	run := func(what string, program func() error) {
		programs.Go(func() {
			err := program()
			if ctx.Err() == nil {
				p.t.Errorf("the %s has ended: %v", what, err)
			}
		})
	}
	logger := cluster.Logger(p.t)
	for range 2 {
		g := p.group(client)
		run("merger", func() error { return g.Merge(ctx, order.MergeOptions{Logger: logger}) })
	}
	options := export.Options{Follow: true, BatchAge: time.Millisecond, CrossGaps: true, Logger: logger}
	sink := recorder{Sink: files.New(files.InDirectory(p.lake), files.JSONLines), pipeline: p}
	run("exporter", func() error { return export.Run(ctx, client, p.log, sink, options) })
	stored := options
	stored.Stored = true
	signer := &proof.Signer{Client: client, Key: p.key, Kept: p.kept, Keep: p.keep, CrossGaps: true}
	run("signer", func() error { return export.Run(ctx, client, p.log, signer, stored) })
	p.stop = func() {
		cancel()
		programs.Wait()
		p.stop = nil
	}
	p.t.Cleanup(programs.Wait)
}

// step adds a record, and has it ordered, exported and signed, by a new host unless one runs. It
// returns the data of all records that the group has.
func (p *pipeline) step() []string {
	client := p.client()
	p.added++
	add(p.t, client, p.log, fmt.Sprint(p.added))
	if p.stop == nil {
		p.start()
		defer p.stop()
	}
	log := p.c.Reader(client, p.log)
	tail := must(log.Tail(cluster.Patient(p.t)))(p.t)
	all := p.checkOrder(p.group(client), log.ID(), tail)
	p.checkExport()
	p.checkProof(client, tail)
	return all
}

func (p *pipeline) checkOrder(g *order.Group, log btrlog.LogID, tail btrlog.LSN) (all []string) {
	ctx := cluster.Patient(p.t)
	place := must(g.Place(ctx, log, tail))(p.t)
	for r, err := range g.ReadCrossingGaps(ctx, order.ReadOptions{}, func(order.Gap) error { return nil }) {
		data := string(must(r, err)(p.t).Data)
		if before, given := p.places[r.Place]; given && before != data {
			p.t.Fatal(violation.Errorf("place %d had the record %s, and now has %s", r.Place, before, data))
		}
		p.places[r.Place] = data
		all = append(all, data)
	}
	equal(p.t, p.places[place], fmt.Sprint(p.added))
	return all
}

func (p *pipeline) checkExport() {
	var exported []string
	wait.For(p.t, "the export", func() bool {
		p.mu.Lock()
		defer p.mu.Unlock()
		exported = slices.Clone(p.exported)
		return len(exported) >= p.added
	})
	if !slices.IsSorted(exported) || len(exported) != p.added {
		p.t.Fatal(violation.Errorf("after %d records, the export has taken %v; want each once", p.added, exported))
	}
}

func (p *pipeline) checkProof(client *btrlog.Client, tail btrlog.LSN) {
	var now proof.Checkpoint
	wait.For(p.t, "the signer", func() bool {
		p.mu.Lock()
		defer p.mu.Unlock()
		now, _ = proof.Parse(p.kept) // there may be none yet
		return now.Last == tail
	})
	cluster.Must(p.t, proof.Audit(cluster.Patient(p.t), client, now, proof.AuditOptions{}))
	for _, earlier := range p.signed {
		if earlier.First != now.First && earlier.Last >= now.First {
			p.t.Fatalf("the trees %+v and %+v overlap", earlier, now)
		}
	}
	p.signed = append(p.signed, now)
}
