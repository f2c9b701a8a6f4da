package meta

import (
	"errors"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog/internal/base/release"
)

// At level 1 the cluster's record has the bytes that 0.1.0 wrote, and reads. At higher levels it
// has a version that 0.1.0 refuses.
func TestGoldenCluster(t *testing.T) {
	for file, level := range map[string]release.Level{"testdata/cluster.json": 1, "testdata/cluster-level.json": 3} {
		r := ClusterRecord{
			ID:      0xfedcba9876543210,
			Level:   level,
			Created: time.Unix(1_800_000_000, 0).UTC(),
			Write:   "w1",
		}
		body, err := r.encode()
		if err != nil {
			t.Fatal(err)
		}
		want, err := os.ReadFile(file)
		if err != nil || string(want) != string(body)+"\n" {
			t.Fatalf("%s differs (%v) from\n%s", file, err, body)
		}
		var back ClusterRecord
		if err := back.decode(want); err != nil || back != r {
			t.Errorf("%s: decoded %+v, %v; want %+v", file, back, err, r)
		}
	}
	good, err := os.ReadFile("testdata/cluster-level.json")
	if err != nil {
		t.Fatal(err)
	}
	for from, to := range map[string]string{
		`"format": 2`: `"format": 1`, `"level": 3`: `"level": 1`, `"level": 3,`: ``,
	} {
		bad := strings.Replace(string(good), from, to, 1)
		if err := new(ClusterRecord).decode([]byte(bad)); err == nil {
			t.Errorf("decoded:\n%s", bad)
		}
	}
}

// The level of a cluster rises once, however often that is asked for. Programs that do not know the
// new one are refused.
func TestRaiseLevel(t *testing.T) {
	w := newWorld(t, 3)
	a, b, c := w.catalog(1), w.catalog(2), w.catalog(3)
	made, err := a.Cluster(t.Context())
	if err != nil || made.Level != release.Newest {
		t.Fatalf("a new cluster: %+v, %v", made, err)
	}
	if again, err := b.RaiseLevel(t.Context(), release.Level1); err != nil || again != made {
		t.Errorf("raised to the level that it has: %+v, %v; was %+v", again, err, made)
	}

	next := release.Newest + 1 // as a program of the next release does
	_, err = b.RaiseLevel(t.Context(), next)
	wantKind(t, "a level that this program does not know", err, ErrLevel)
	r, err := a.LoadCluster(t.Context())
	wantKind(t, "load", err, ErrLevel)
	if r.ID != made.ID || r.Level != next || !r.Created.Equal(made.Created) || r.Write == made.Write {
		t.Errorf("the record is %+v, was %+v", r, made)
	}
	for _, part := range []string{release.Version, "upgrade this program"} {
		if !strings.Contains(err.Error(), part) {
			t.Errorf("the refusal lacks %q: %v", part, err)
		}
	}
	_, err = c.Cluster(t.Context())
	wantKind(t, "a start", err, ErrLevel)
	if l := a.Level(); l > release.Newest {
		t.Errorf("a program writes formats of level %d, which it does not know", l)
	}

	before := c.Requests()
	_, err = c.RaiseLevel(t.Context(), release.Newest)
	if now := c.Requests(); !errors.Is(err, ErrLevel) || now.Swaps != before.Swaps {
		t.Errorf("an attempt to lower the level: %v, %d writes", err, now.Swaps-before.Swaps)
	}
}

// A cluster's record that was lost comes back with its level, from a program that has seen it.
func TestRestoredLevel(t *testing.T) {
	w := newWorld(t, 4)
	c := w.catalog(1)
	made, err := c.Cluster(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	c.level.Store(int64(release.Newest + 1)) // as if this program knew it
	if err := w.store.Delete(t.Context(), "c1/"+clusterName); err != nil {
		t.Fatal(err)
	}
	_, err = c.RestoreCluster(t.Context(), made.ID)
	wantKind(t, "restore", err, ErrLevel)
	if r, _ := c.LoadCluster(t.Context()); r.ID != made.ID || r.Level != release.Newest+1 {
		t.Errorf("restored %+v", r)
	}
}
