package test

import (
	"context"
	"crypto/sha256"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/streams/export"
	"github.com/btrlog/btrlog/integrations/streams/files"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/lab/rig/process"
	"github.com/btrlog/btrlog/lab/rig/realdata"
	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/objstore/faulty"
	"github.com/btrlog/btrlog/objstore/memory"
)

// mixed appends pages, zeros, text and empty records, and returns what rows must print for them.
func mixed(t *testing.T, client *btrlog.Client, random *rand.Rand, before string, count int) string {
	records := make([]string, count)
	for i, first := 0, strings.Count(before, "\n")+1; i < count; i++ {
		b := make([]byte, []int{0, 1, 100, 8192, 30_000}[random.IntN(5)])
		realdata.Fill(b, realdata.Kind(random.IntN(int(realdata.Kinds))), random.Uint64())
		if i%7 == 0 {
			b = []byte("\"grüße\\\n\x01\x1f\x7f\u2028😀")
		}
		records[i] = string(b)
		before = before + fmt.Sprintf("%d %.8x\n", first+i, sha256.Sum256(b))
	}
	add(t, client, "log", records...)
	return before
}

// rows returns each row's LSN and hash, as DuckDB reads them.
func rows(t *testing.T, dir string, format files.Format) string {
	source := fmt.Sprintf("'%s/*.%s'", dir, format)
	if format == files.JSONLines {
		source = "(SELECT lsn, coalesce(encode(text), from_base64(base64)) AS data FROM read_json(" + source +
			", columns = {lsn: 'UBIGINT', text: 'VARCHAR', base64: 'VARCHAR'}))"
	}
	const script = "import duckdb, sys\nduckdb.sql('SET enable_progress_bar = false')\n" +
		"for row in duckdb.sql(sys.argv[1]).fetchall(): print(*row)"
	return run(t, exec.Command("python3", "-c", script,
		"SELECT lsn, sha256(data)[:16] FROM "+source+" ORDER BY lsn")) + "\n"
}

// Every round has a new writer, and a trim up to the hold. Every third exporter is first frozen,
// and returns as a stale one.
func TestKilledExportersWriteEachRecordOnce(t *testing.T) {
	t.Parallel()
	for _, format := range []files.Format{files.Parquet, files.JSONLines} {
		t.Run(string(format), func(t *testing.T) {
			n := startNodes(t)
			random := rand.New(rand.NewPCG(*seed, 0))
			want := ""
			client := n.client(t)
			command := "export log --to lake --hold lake --batch-age 5ms --format " + string(format)
			written := func() int { return len(must(filepath.Glob(n.Dir + "/lake/log/0*"))(t)) }
			var stale *process.Process
			for round := range *kills {
				want = mixed(t, client, random, want, 100)
				before := written()
				p := process.MustStart(t, n.command(fmt.Sprint(command, " --follow --batch ", 1+random.IntN(90_000))))
				cluster.Must(t, p.Await(t.Context(), "a file", func() bool { return written() > before }))
				if stale != nil {
					stale.Resume()
				}
				<-time.After(time.Duration(random.IntN(20e6))) // the random point
				if p.Exited() || stale != nil && stale.Exited() {
					t.Fatal("an exporter has ended by itself; want each to run until it is killed")
				}
				stale.Kill()
				stale = nil
				if round%3 == 0 {
					p.Pause()
					stale = p
				} else {
					p.Kill()
				}
				if err := client.Trim(t.Context(), "log",
					must(client.Info(t.Context(), "log"))(t).Holds[0].From); err != nil {
					fails(t, err, btrlog.ErrHeld) // a stale exporter's request has moved it back
				}
			}
			run(t, n.command(command))
			sameLines(t, "the exported rows", rows(t, n.Dir+"/lake/log", format), want)
			t.Logf("%d records in %d files", strings.Count(want, "\n"), written())
		})
	}
}

func keys(t *testing.T, store objstore.Store, prefix string) (all []string) {
	for object, err := range objstore.All(t.Context(), store, prefix) {
		all = append(all, must(object.Key, err)(t))
	}
	return all
}

func object(t *testing.T, store objstore.Store, key string) []byte {
	body, _, err := objstore.ReadAll(t.Context(), store, key, 1<<30)
	return must(body, err)(t)
}

func TestRivalExportersOnAFailingStore(t *testing.T) {
	t.Parallel()
	client := cluster.New(t, cluster.Three...).Client()
	bucket := memory.New(memory.Options{})
	store := faulty.New(bucket, faulty.Config{Seed: *seed})
	want := mixed(t, client, rand.New(rand.NewPCG(*seed, 0)), "", 300)
	store.Add(faulty.Rule{Ops: faulty.PutIfAbsent, Fault: faulty.LostReply, Probability: 0.1})
	store.Add(faulty.Rule{Fault: faulty.Unavailable, Probability: 0.05})
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	ended := make(chan error, 3)
	for i := range 3 {
		go func() {
			ended <- export.Run(ctx, client, "log", files.New(files.InStore(store, "lake/"), files.Parquet),
				export.Options{
					Follow: true, BatchBytes: 20_000 << i, BatchAge: 10 * time.Millisecond, Logger: cluster.Logger(t),
					Hold: btrlog.Hold{Name: "lake", Expiry: time.Second}})
		}()
	}
	wait.For(t, "the hold reaches the end", func() bool {
		if len(ended) > 0 {
			t.Fatal(<-ended)
		}
		holds := must(client.Info(ctx, "log"))(t).Holds
		return holds != nil && holds[0].From == 301
	})
	stop()
	for range 3 {
		<-ended
	}
	dir := t.TempDir()
	for _, key := range keys(t, bucket, "lake/") {
		cluster.Must(t, os.WriteFile(dir+"/"+filepath.Base(key), object(t, bucket, key), 0o644))
	}
	sameLines(t, "the exported rows", rows(t, dir, files.Parquet), want)
}

func TestAnExportRefusesGapsAndStrangers(t *testing.T) {
	t.Parallel()
	client := cluster.New(t, cluster.Three...).Client()
	dir := t.TempDir()
	ctx := cluster.Patient(t)
	to := func(format files.Format) error {
		return export.Run(ctx, client, "log", files.New(files.InDirectory(dir), format), export.Options{})
	}
	add(t, client, "log", "1", "2")
	cluster.Must(t, client.Trim(ctx, "log", 2))
	cluster.Must(t, to(files.Parquet))
	equal(t, len(must(client.Info(ctx, "log"))(t).Holds), 0)
	fails(t, to(files.JSONLines), nil, "another log or format")
	add(t, client, "log", "3", "4")
	cluster.Must(t, client.Trim(ctx, "log", 4))
	fails(t, to(files.Parquet), btrlog.ErrTrimmed)
	cluster.Must(t, os.Truncate(dir+"/00000000000000000002.parquet", 20))
	fails(t, to(files.Parquet), nil, "damaged")
	cluster.Must(t, client.Delete(ctx, "log"))
	add(t, client, "log", "1", "2", "3")
	fails(t, to(files.Parquet), nil, "another log or format")
}

func TestARefusedExportLeavesTheHoldsAsTheyWere(t *testing.T) {
	t.Parallel()
	client := cluster.New(t, cluster.Three...).Client()
	folder, ctx := files.InDirectory(t.TempDir()), cluster.Patient(t)
	to := func(format files.Format, hold btrlog.Hold) error {
		return export.Run(ctx, client, "log", files.New(folder, format), export.Options{Hold: hold})
	}
	add(t, client, "log", "1", "2")
	cluster.Must(t, to(files.Parquet, btrlog.Hold{Name: "lake"}))
	for _, hold := range []btrlog.Hold{{Name: "other"}, {Name: "lake", Expiry: time.Hour}} {
		fails(t, to(files.JSONLines, hold), nil, "another log or format")
		holds := must(client.Info(ctx, "log"))(t).Holds
		if len(holds) != 1 || holds[0].Name != "lake" || holds[0].From != 3 || holds[0].Expiry != 0 {
			t.Errorf("the refused export with the hold %s has left %+v", hold.Name, holds)
		}
	}
}

func TestAnExportThatCannotBeginLeavesNothing(t *testing.T) {
	t.Parallel()
	c, ctx := cluster.New(t, cluster.Three...), cluster.Patient(t)
	client, owner := c.Client(), c.Client(func(cfg *btrlog.Config) { cfg.Keys = cluster.NewKeys(t) })
	dir := t.TempDir()
	run := func(log, hold string) error {
		sink := files.New(files.InDirectory(dir+"/"+log), files.Parquet)
		return export.Run(ctx, client, log, sink, export.Options{Hold: btrlog.Hold{Name: hold}})
	}
	add(t, owner, "secret", "1")
	fails(t, run("secret", "lake"), btrlog.ErrKey)
	equal(t, len(must(os.ReadDir(dir))(t)), 0)

	add(t, client, "overtaken", "1")
	cluster.Must(t, run("overtaken", ""))
	add(t, client, "overtaken", "2", "3")
	cluster.Must(t, client.Trim(ctx, "overtaken", 3))
	fails(t, run("overtaken", "lake"), btrlog.ErrTrimmed)
	for _, log := range []string{"secret", "overtaken"} {
		equal(t, len(must(client.Info(ctx, log))(t).Holds), 0)
	}
}
