package catalog

import (
	"testing"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
)

// Without the mark, the nodes would let every client read the logs of these gateways.
func TestAGatewayMarksTheCatalogOfAReleaseWithoutMarks(t *testing.T) {
	ctx := cluster.Patient(t)
	nodes := cluster.NewPlain(t, cluster.OneShard, cluster.Three...)
	client := nodes.Client()
	nodes.Create(client, "bus-catalog", btrlog.LogOptions{})

	c := &Catalog{Client: client.As(btrlog.Mark{Kind: Kind}), Name: "bus", Logger: cluster.Logger(t)}
	cluster.Must(t, c.Open(ctx))
	defer c.Close(ctx)
	if info, err := client.Info(ctx, "bus-catalog"); err != nil || info.Mark.Kind != Kind {
		t.Errorf("the catalog has the mark %v, %v", info.Mark, err)
	}
}
