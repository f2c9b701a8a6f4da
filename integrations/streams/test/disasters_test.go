package test

import (
	"context"
	"fmt"
	"testing"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/streams/order"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/own"
)

// disasters has the rows of package owntest, which does not suit programs that only follow a log.
// Each begins with the record "1" in the bucket, and returns the records that must be left.
var disasters = map[string]func(*pipeline) []string{
	"a log of another kind":               (*pipeline).meetOtherKind,
	"stray writes":                        (*pipeline).meetStrayWrites,
	"an undecided tail":                   (*pipeline).meetUndecidedTail,
	"two disks lost":                      withHost((*pipeline).loseTwoDisks),
	"two disks and the host lost":         (*pipeline).loseTwoDisks,
	"two disks and a tail lost":           withHost((*pipeline).loseTail),
	"two disks, a tail and the host lost": (*pipeline).loseTail,
	"all nodes lost twice":                (*pipeline).loseAllNodes,
	"an older bucket":                     (*pipeline).restoreOlderBucket,
	"a copy to a new key ring":            (*pipeline).replaceKeys,
}

func TestGroupsExportsAndProofsSurviveEveryDisaster(t *testing.T) {
	t.Parallel()
	for name, disaster := range disasters {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := cluster.New(t, cluster.Three...)
			p := &pipeline{t: t, c: c, keyFile: cluster.NewKeyFile(t), log: "log"}
			c.Create(p.client(), p.log, btrlog.LogOptions{})
			p.begin()
			p.step()
			c.ArchiveAll()

			want := disaster(p)
			for range 2 { // what is added after the disaster survives another
				got := p.step()
				want = append(want, fmt.Sprint(p.added))
				equal(t, fmt.Sprint(got), fmt.Sprint(want))
				if p.stop != nil {
					p.stop()
				}
				c.ArchiveAll()
				c.LoseDisks(cluster.Three...)
				c.AcceptLoss(cluster.Three...)
			}
		})
	}
}

// withHost keeps the programs running through a disaster.
func withHost(disaster func(*pipeline) []string) func(*pipeline) []string {
	return func(p *pipeline) []string {
		p.start()
		return disaster(p)
	}
}

func (p *pipeline) meetOtherKind() []string {
	other := p.client().As(btrlog.Mark{Kind: "other"})
	p.c.Create(other, "other", btrlog.LogOptions{Positions: true})
	_, err := order.Create(cluster.Patient(p.t), p.client(), "other", btrlog.LogOptions{})
	fails(p.t, err, btrlog.ErrWrongKind, "of kind other")
	_, err = order.Open(cluster.Patient(p.t), p.client(), "other")
	fails(p.t, err, order.ErrNotGroup)
	return []string{"1"}
}

// meetStrayWrites accepts a retention limit, because the group's holds keep it from any record.
func (p *pipeline) meetStrayWrites() []string {
	p.start()
	p.step()
	ctx, stranger := cluster.Patient(p.t), p.client()
	_, err := stranger.OpenWriter(ctx, "group", btrlog.WriterOptions{})
	fails(p.t, err, btrlog.ErrWrongKind, "group")
	for _, log := range []string{"group", p.log} {
		fails(p.t, stranger.Trim(ctx, log, 2), btrlog.ErrHeld)
		must(stranger.UpdateLog(ctx, log, btrlog.LogUpdate{RetainBytes: new(int64(1))}))(p.t)
	}
	return []string{"1", "2"}
}

// meetUndecidedTail leaves a cut on n1 alone, and keeps n3 down while two mergers race for the log.
func (p *pipeline) meetUndecidedTail() []string {
	ctx, client := cluster.Patient(p.t), p.client()
	p.c.Create(client, "lone", btrlog.LogOptions{Nodes: []string{"n1"}})
	lone := p.c.Writer(client, "lone")
	g := p.group(client)
	cluster.Must(p.t, g.Join(ctx, "lone"))
	commit := func(data string) btrlog.LSN {
		lsn := must(lone.Append(ctx, []byte(data)))(p.t)
		cluster.Must(p.t, lone.Sync(ctx, lsn))
		return lsn
	}

	host := p.client()
	ended := make(chan error, 1)
	merging, cancel := context.WithCancel(ctx)
	merger := p.group(host)
	go func() { ended <- merger.Merge(merging, order.MergeOptions{Logger: cluster.Logger(p.t)}) }()
	must(g.Place(ctx, lone.Info().ID, commit("a")))(p.t)
	next := must(p.c.Reader(client, "group").Tail(ctx))(p.t) + 1
	p.c.Stop("n2")
	p.c.Stop("n3")
	last := commit("b")
	wait.For(p.t, "n1 to have the cut", func() bool { return p.c.HoldsOf("n1", "group", next) })
	cluster.Must(p.t, host.Close())
	cancel()
	<-ended

	p.c.Start("n2")
	p.start()
	must(g.Place(ctx, lone.Info().ID, last))(p.t)
	p.c.Start("n3")
	return []string{"1", "a", "b"}
}

// loseTwoDisks needs the record on n1. A writer closes as soon as any quorum has its records, so n3
// is down meanwhile.
func (p *pipeline) loseTwoDisks() []string {
	p.c.Stop("n3")
	p.step()
	p.c.Start("n3")
	p.c.LoseDisks("n2", "n3")
	p.c.AcceptLoss("n2", "n3")
	return []string{"1", "2"}
}

func (p *pipeline) loseTail() []string {
	p.c.NodeStore.ArchiveDown.Store(true)
	p.c.Stop("n1")
	p.step()
	p.c.LoseDisks("n2", "n3")
	p.c.Start("n1")
	p.c.AcceptLoss("n2", "n3")
	return []string{"1"}
}

func (p *pipeline) loseAllNodes() []string {
	for range 2 {
		p.c.NodeStore.ArchiveDown.Store(true)
		p.step()
		p.c.LoseDisks(cluster.Three...)
		p.c.AcceptLoss(cluster.Three...)
	}
	return []string{"1"}
}

func (p *pipeline) restoreOlderBucket() []string {
	older := p.c.CopyBucket()
	p.step()
	p.c.LoseDisks(cluster.Three...)
	p.c.RestoreBucket(older)
	p.c.AcceptLoss(cluster.Three...)
	return []string{"1"}
}

// replaceKeys does what the manual says: it copies the member, and begins the group, the export and
// the proofs anew.
func (p *pipeline) replaceKeys() []string {
	ctx, from, oldKeys := cluster.Patient(p.t), p.client(), p.keyFile
	cluster.Must(p.t, p.group(from).Delete(ctx))
	p.keyFile = cluster.NewKeyFile(p.t)
	if cluster.ByRunbooks() {
		p.c.ReplaceKeysByRunbook(p.log, oldKeys, "copy", p.keyFile)
	} else {
		source := must(own.Copy(ctx, from, p.log, p.client(), "copy", own.CopyOptions{Fence: true}))(p.t)
		cluster.Must(p.t, from.DeleteUnchanged(ctx, source.Info))
	}
	_, err := p.c.Reader(from, "copy").Read(ctx, 1, nil)
	fails(p.t, err, btrlog.ErrKey)
	p.log = "copy"
	p.begin()
	return []string{"1"}
}
