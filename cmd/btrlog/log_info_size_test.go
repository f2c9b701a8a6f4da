package main

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/node"
	rig "github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/objstore/faulty"
)

// recordBytes is what a record of 1,000 bytes takes, with its framing.
const recordBytes = 1004

type figures struct {
	Archived *btrlog.LSN `json:"archived"`
	Size     *int64      `json:"size_bytes"`
}

func wantFigures(t *testing.T, output string, archived btrlog.LSN, size int64) {
	t.Helper()
	var got figures
	rig.Must(t, json.Unmarshal([]byte(output), &got))
	if got.Archived == nil || *got.Archived != archived || got.Size == nil || *got.Size != size {
		t.Fatalf("want the archived LSN %d and %d bytes, got %s", archived, size, output)
	}
}

// archivedBytes adds up the objects that end at or above an LSN.
func (s *site) archivedBytes(from btrlog.LSN) (bytes int64) {
	for o, err := range objstore.All(rig.Patient(s.T), s.Store, "arch/") {
		rig.Must(s.T, err)
		if _, last, ok := rig.RangeOf(o.Key); ok && last >= from {
			bytes += o.Size
		}
	}
	return bytes
}

func TestInfoShowsTheSizeAndTheArchivedLSN(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	ctx := rig.Patient(t)
	const info = "log info --json a"
	s.Create(s.client, "a", btrlog.LogOptions{})
	wantFigures(t, s.do(info), 0, 0)
	s.do("log info a", "archived    nothing\n", "size        0 B\n")

	w := s.Writer(s.client, "a")
	rig.AppendSizes(ctx, t, w, 1000, 1000, 1000)
	wantFigures(t, s.do(info), 0, 3*recordBytes)
	rig.Must(t, w.Trim(ctx, 2)) // the nodes still count the first record
	wantFigures(t, s.do(info), 1, 2*recordBytes)

	rig.Must(t, w.Archive(ctx, 3))
	rig.Must(t, w.Archive(ctx, rig.AppendSizes(ctx, t, w, 1000, 1000)))
	wantFigures(t, s.do(info), 5, s.archivedBytes(2))
	rig.AppendSizes(ctx, t, w, 1000)
	wantFigures(t, s.do(info), 5, s.archivedBytes(2)+recordBytes)
	s.do("log info a", "archived    up to LSN 5\n", " KiB\n")

	rig.Must(t, w.Trim(ctx, 4))
	wantFigures(t, s.do(info), 5, s.archivedBytes(4)+recordBytes)
	rig.Must(t, w.Trim(ctx, 7))
	wantFigures(t, s.do(info), 6, 0)
}

func TestInfoCallsUnknownWhatItCannotFind(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	w := s.settled("a", 3)
	rig.Must(t, w.Archive(rig.Patient(t), 3))

	output := s.watched("log info a", func(_ context.Context, _ faulty.Op, key string) error {
		if strings.HasPrefix(key, "arch/") {
			return errors.New("no archive today")
		}
		return nil
	})
	if !strings.Contains(output, "size        unknown: ") || !strings.Contains(output, "no archive today") {
		t.Errorf("without a listing:\n%s", output)
	}

	s.Lose(t, 2)
	s.do("log info a", "size        unknown: the object store does not list all archived records")

	for _, name := range rig.Three {
		s.Stop(name)
	}
	// A deadline of the context would override --timeout.
	code, output := execute(t.Context(), s.url(), "log info a --timeout 3s")
	if code != 1 || !strings.Contains(output, "archived    unknown\n") ||
		!strings.Contains(output, "size        unknown: ") {
		t.Errorf("without nodes, the code is %d:\n%s", code, output)
	}
	_, output = execute(t.Context(), s.url(), "log info a --json --timeout 3s")
	if !strings.Contains(output, `"size_unknown":`) || strings.Contains(output, `"archived":`) ||
		strings.Contains(output, `"size_bytes":`) {
		t.Errorf("without nodes: %s", output)
	}
}

// The nodes know the size of their records, so those need not travel.
func TestInfoKnowsMoreBytesThanItWouldRead(t *testing.T) {
	t.Parallel()
	const size, records = 1 << 20, 40
	c := rig.NewForLargeRecords(t)
	s := &site{Cluster: c, client: c.Client()}
	s.Create(s.client, "a", btrlog.LogOptions{SegmentBytes: 64 << 20})
	rig.AppendSizes(rig.Patient(t), t, s.Writer(s.client, "a"), slices.Repeat([]int{size}, records)...)
	var output string
	wait.For(t, "a node to answer in time", func() bool {
		output = s.do("log info --json a")
		return !strings.Contains(output, "size_unknown")
	})
	wantFigures(t, output, 0, records*(size+4))
}

// A tenant may neither monitor the nodes nor read whole packs.
func TestInfoShowsATenantItsSize(t *testing.T) {
	t.Parallel()
	c := rig.NewSecure(t, func(cfg *node.Config) { cfg.PackEvery = 10 * time.Millisecond })
	s := &site{Cluster: c, client: c.Client()}
	ctx := rig.Patient(t)
	s.Create(s.client, "acme.a", btrlog.LogOptions{})
	w := s.Writer(s.client, "acme.a")
	rig.Must(t, w.Archive(ctx, rig.AppendSizes(ctx, t, w, 1000, 1000)))
	rig.AppendSizes(ctx, t, w, 1000)

	var admin figures
	rig.Must(t, json.Unmarshal([]byte(s.do("log info --json acme.a --credentials "+c.Admin().Dir)), &admin))
	if admin.Size == nil || *admin.Size < 3*recordBytes || *admin.Size > 4*recordBytes {
		t.Fatalf("the administrator sees %+v", admin)
	}
	tenant := c.CA.Client(t.TempDir(), "app", auth.Grant{Tenant: "acme", Ops: auth.Read})
	args := []string{"log", "info", "--json", "acme.a", "--timeout", "1m", "--nodes", c.Address("n1"),
		"--credentials", tenant}
	var output strings.Builder
	if code := run(ctx, args, strings.NewReader(""), &output, &output); code != 0 {
		t.Fatalf("the tenant gets code %d: %s", code, output.String())
	}
	wantFigures(t, output.String(), 2, *admin.Size)
}
