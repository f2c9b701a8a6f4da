package mount

import (
	"testing"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/objstore"
)

// Without its pin, a fork's chunks are deleted. A missing object is no proof that the fork is gone.
func TestOnlyARecordedDeletionEndsAPin(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, "n1", "n2", "n3")
	client := c.Client()
	var x index
	for _, name := range []string{"deleted", "without-ensemble", "without-record"} {
		x.Pins = append(x.Pins, pin{Fork: name, ID: uint64(c.Create(client, name, btrlog.LogOptions{}).ID)})
	}
	cluster.Must(t, c.Writer(client, "without-ensemble").Close(cluster.Patient(t)))
	cluster.Must(t, client.Delete(cluster.Patient(t), "deleted"))
	cluster.Must(t, c.Store.Delete(t.Context(), "logs/without-record.json"))
	for object, err := range objstore.All(t.Context(), c.Store, "ensembles/") {
		cluster.Must(t, err)
		cluster.Must(t, c.Store.Delete(t.Context(), object.Key))
	}
	x.dropDeadPins(t.Context(), c.Client())
	if len(x.Pins) != 2 || x.Pins[0].Fork == "deleted" {
		t.Errorf("the pins are %+v; want all but that of the deleted fork", x.Pins)
	}
}
