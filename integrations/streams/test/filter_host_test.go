package test

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/streams/export"
	"github.com/btrlog/btrlog/integrations/streams/files"
	"github.com/btrlog/btrlog/integrations/streams/filter"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/lab/rig/process"
)

// buildGuest compiles testdata/guest, and returns the module's path.
func buildGuest(t *testing.T) string {
	path := filepath.Join(t.TempDir(), "guest.wasm")
	cmd := exec.Command("go", "build", "-buildmode=c-shared", "-o", path, "./testdata/guest")
	cmd.Env = process.Environ("GOOS=wasip1", "GOARCH=wasm", "CGO_ENABLED=0")
	cluster.Must(t, process.MustStart(t, cmd).WaitWithin(5*wait.Patience))
	return path
}

// textsIn returns the records of an export as JSON Lines.
func textsIn(t *testing.T, dir string) (all []string) {
	for _, path := range must(filepath.Glob(dir + "/*.jsonl"))(t) {
		for line := range strings.Lines(string(must(os.ReadFile(path))(t))) {
			var row struct{ Text string }
			cluster.Must(t, json.Unmarshal([]byte(line), &row))
			all = append(all, row.Text)
		}
	}
	return all
}

// repeat gives a new instance of a filter the same record several times, and returns its output.
func repeat(t *testing.T, f *filter.Filter, record string, times btrlog.LSN) ([]string, error) {
	dir := t.TempDir()
	sink := f.Before(files.NewFiltered(files.InDirectory(dir), files.JSONLines))
	must(sink.Resume(t.Context(), btrlog.LogInfo{ID: 1, TrimBefore: 1}))(t)
	b := batch(1, times)
	for i := range b.Records {
		b.Records[i].Data = []byte(record)
	}
	err := sink.Write(t.Context(), b)
	return textsIn(t, dir), err
}

func TestAFilterWithARuntime(t *testing.T) {
	t.Parallel()
	wasm := must(os.ReadFile(buildGuest(t)))(t)
	f := must(filter.Compile(t.Context(), wasm, filter.Limits{Time: wait.Patience}))(t)
	defer func() { cluster.Must(t, f.Close(t.Context())) }()

	t.Run("draws other bytes in each instance", func(t *testing.T) {
		drawn := slices.Concat(must(repeat(t, f, "random", 2))(t), must(repeat(t, f, "random", 2))(t))
		slices.Sort(drawn)
		equal(t, len(slices.Compact(drawn)), 4)
	})
	t.Run("collects its garbage", func(t *testing.T) {
		equal(t, len(must(repeat(t, f, "garbage", 40_000))(t)), 40_000)
	})
	t.Run("does not sleep", func(t *testing.T) {
		equal(t, len(must(repeat(t, f, "sleep", 2))(t)), 2)
	})
	for _, end := range []string{"panic", "exit"} {
		t.Run("explains its "+end, func(t *testing.T) {
			_, err := repeat(t, f, end, 1)
			fails(t, err, nil, "fails on LSN 1", "the true cause")
		})
	}
}

func TestAPauseIsNotTheFiltersTime(t *testing.T) {
	n := startNodes(t)
	const limit = 2 * time.Second
	const records = 2000
	add(t, n.client(t), "log", slices.Repeat([]string{"work"}, records)...)
	p := process.MustStart(t, n.command("export --to lake --format jsonl --batch 5KiB --filter-time "+limit.String()+
		" --filter "+buildGuest(t)+" log"))

	// The filter takes most of the time, so some of the pauses strike it.
	written := func() int { return len(must(filepath.Glob(n.Dir + "/lake/log/*.jsonl"))(t)) }
	for range 4 {
		before := written()
		wait.Within(t, 3*wait.Patience, "another file", func() bool { return written() > before || p.Exited() })
		p.Pause()
		paused := time.Now()
		wait.For(t, "the pause exceeds the limit", func() bool { return time.Since(paused) > limit })
		p.Resume()
	}
	cluster.Must(t, p.WaitWithin(3*wait.Patience))
	equal(t, len(textsIn(t, n.Dir+"/lake/log")), records)
}

func TestAChangedModuleNeedsConsentOnce(t *testing.T) {
	n := startNodes(t)
	client := n.client(t)
	const nothing, line = "\x01", "export --to lake --format jsonl --filter filter.wasm log"
	for i, step := range []struct {
		code      string
		isChanged bool
	}{{"", false}, {"", false}, {nothing, true}, {nothing, false}, {"", true}} {
		add(t, client, "log", "record")
		cluster.Must(t, os.WriteFile(n.Dir+"/filter.wasm", module(step.code), 0o644))
		p := process.MustStart(t, n.command(line))
		if !step.isChanged {
			cluster.Must(t, p.Wait())
			continue
		}
		if p.Wait() == nil || !strings.Contains(p.Stderr(), "--filter-changed") {
			t.Fatalf("the export with another module says %q", p.Stderr())
		}
		equal(t, len(textsIn(t, n.Dir+"/lake/log")), i)
		cluster.Must(t, process.MustStart(t, n.command(line+" --filter-changed")).Wait())
	}
	equal(t, len(textsIn(t, n.Dir+"/lake/log")), 5)
}

// A filter that samples may drop a record in one exporter, and keep it in another.
func TestExportersThatDisagreeLeaveNoGap(t *testing.T) {
	dir := t.TempDir()
	dropping := resumed(t, files.InDirectory(dir), 1)
	keeping := resumed(t, files.InDirectory(dir), 1)
	none := batch(1, 5)
	none.Records = nil
	cluster.Must(t, dropping.Write(t.Context(), none))

	// The first exporter's hold lets a trim take all five records. The second has read three.
	cluster.Must(t, keeping.Write(t.Context(), batch(1, 2)))
	cluster.Must(t, resumed(t, files.InDirectory(dir), 3).Write(t.Context(), export.Batch{First: 3, Last: 3}))

	next := files.New(files.InDirectory(dir), files.JSONLines)
	equal(t, must(next.Resume(t.Context(), btrlog.LogInfo{ID: 1, TrimBefore: 6}))(t), 6)
	cluster.Must(t, next.Write(t.Context(), batch(6, 7)))
	equal(t, len(textsIn(t, dir)), 4)
}
