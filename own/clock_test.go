package own_test

import (
	"errors"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/own"
)

func TestPresentIsNeverAheadOfTheNodes(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]*cluster.Cluster{
		"open":   cluster.New(t, cluster.Three...),
		"secure": cluster.NewSecure(t),
	} {
		client := c.Client()
		c.Stop("n1")
		began := time.Now()

		behind := began.Add(-time.Hour)
		got, err := own.Present(cluster.Patient(t), client, behind)
		if err != nil || !got.Equal(behind) {
			t.Errorf("%s: a clock that is behind gives %v, %v", name, got, err)
		}
		got, err = own.Present(cluster.Patient(t), client, began.AddDate(1, 0, 0))
		if err != nil || got.After(time.Now()) || got.Before(began.Add(-time.Minute)) {
			t.Errorf("%s: a clock that is ahead gives %v, %v", name, got, err)
		}

		c.Stop("n2")
		c.Stop("n3")
		if _, err := own.Present(cluster.Patient(t), client, began); !errors.Is(err, btrlog.ErrUnavailable) {
			t.Errorf("%s: without nodes: %v", name, err)
		}
	}
}
