package partition

import (
	"slices"
	"testing"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
)

func TestARevokedCommitOutlastsTheLossOfItsPage(t *testing.T) {
	c := cluster.NewPlain(t, cluster.OneShard, cluster.Three...)
	client := c.Client()
	c.Create(client, "partition", btrlog.LogOptions{})
	p := &Partition{writer: c.Writer(client, "partition")}
	all := &p.state.Transactions
	for i := range int64(2 * pageAborts) {
		all.Aborted = append(all.Aborted, aborted{Producer: 7, First: 2 * i, End: 2*i + 2, Revoked: i % 2 * i})
	}
	want := slices.DeleteFunc(slices.Clone(all.Aborted), func(a aborted) bool { return a.Revoked == 0 })

	for range 3 {
		p.savedAborts = len(all.Aborted)
		p.turnPage()
	}
	if len(all.Pages) != 1 {
		t.Fatalf("the state has %d pages, want one for the plain aborts", len(all.Pages))
	}

	all.Pages = nil
	got, err := p.abortsIn(t.Context(), all, 0, 4*pageAborts)
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("without the page, %d of %d revoked commits are known: %v", len(got), len(want), err)
	}
}
