// Command sqlite measures the SQLite extension: its commits, losses and restores beside those of
// Litestream and plain SQLite, the lag of a replica, and the takeover of a standby.
// "make bench WHAT=sqlite" builds its programs and runs it.
package main

import (
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"

	"github.com/btrlog/btrlog/internal/testkit/build"
	"github.com/btrlog/btrlog/lab/rig/result"
	"github.com/btrlog/btrlog/lab/rig/stats"
)

var (
	disk       = flag.String("disk", "/var/tmp", "`directory` for the databases, the nodes and the object store")
	tmpfs      = flag.String("tmpfs", "/dev/shm", "`directory` for the second measurement of a replica")
	litestream = flag.String("litestream", "litestream", "the `program` to compare with")
	storeDelay = flag.Duration("store-delay", 30*time.Millisecond, "added to each request to the object store")
	megabytes  = flag.Int("megabytes", 1000, "size of the database that is restored and taken over")
	blocks     = flag.Int("blocks", 21, "blocks of commits; each ends with the loss of the host")
	rounds     = flag.Int("rounds", 5, "restores and takeovers of the large database")
	quick      = flag.Bool("quick", false, "short for -megabytes 20 -blocks 2 -rounds 2, to try the benchmark out")
	only       = flag.String("only", "", "measure one `part`: commits, floor, restore, replica or standby")
	baseline   = flag.String("baseline", "", "only compare with this `btrlog_sqlite.so` of another release")
	output     = flag.String("json", "", "`file` for the results")
)

// part is a measurement that gets a site of its own, so that no background work of another part
// disturbs it, and the disk holds only one part's data.
type part struct {
	name    string
	parent  string
	measure func(*site, *stats.Rows) error
}

func main() {
	flag.Parse()
	if *quick {
		*megabytes = 20
		*blocks = 2
		*rounds = 2
	}
	parts := slices.DeleteFunc([]part{
		{name: "commits", parent: *disk, measure: measureCommits},
		{name: "floor", parent: *disk, measure: measureFloor},
		{name: "restore", parent: *disk, measure: measureRestores},
		{name: "replica", parent: *disk, measure: measureReplica},
		{name: "replica", parent: *tmpfs, measure: measureReplica},
		{name: "standby", parent: *disk, measure: measureStandby},
	}, func(p part) bool { return *only != "" && *only != p.name })
	if *baseline != "" {
		parts = []part{{name: "baseline", parent: *disk, measure: measureBaseline}}
	}
	if len(parts) == 0 || min(*megabytes, *blocks, *rounds) < 1 {
		fmt.Fprintln(os.Stderr, "sqlite: -only takes one of the parts that -help lists, and counts must be positive")
		os.Exit(2)
	}
	err := run(parts)
	build.Cleanup()
	if err != nil {
		fmt.Fprintln(os.Stderr, "sqlite:", err)
		os.Exit(1)
	}
}

func run(parts []part) error {
	setup, err := describeSetup()
	if err != nil {
		return err
	}
	fmt.Println(setup)
	var rows stats.Rows
	for _, p := range parts {
		fmt.Println("measuring", p.name, "in", p.parent)
		if failure := withSite(p.parent, func(s *site) error { return p.measure(s, &rows) }); failure != nil {
			err = errors.Join(err, fmt.Errorf("%s: %w", p.name, failure))
		}
	}
	fmt.Print(rows.Table())
	if err == nil {
		err = result.Result{Rows: rows}.Save()
	}
	return errors.Join(err, save(setup, rows), rows.Missed())
}

func describeSetup() (string, error) {
	if *baseline != "" {
		return "the baseline is " + *baseline, nil
	}
	peer, err := exec.Command(*litestream, "version").Output()
	if err != nil {
		return "", fmt.Errorf("%w; 'make bench WHAT=sqlite' installs Litestream", err)
	}
	c, err := startClient(":memory:")
	if err != nil {
		return "", err
	}
	defer c.Kill()
	version, err := c.Do("sql SELECT sqlite_version()")
	return fmt.Sprintf("SQLite %s, Litestream %s, %v for each request to the store",
		version, strings.TrimSpace(string(peer)), *storeDelay), err
}

func save(setup string, rows stats.Rows) error {
	if *output == "" {
		return nil
	}
	text, err := json.MarshalIndent(map[string]any{"setup": setup, "rows": rows}, "", "  ")
	if err != nil {
		return err
	}
	return os.WriteFile(*output, text, 0o644)
}

// spread returns the median of some samples, with their quartiles.
func spread(samples []float64) stats.Ratio {
	return stats.Ratio{
		Ratio:  stats.Median(samples),
		Low:    stats.At(samples, 0.25),
		High:   stats.At(samples, 0.75),
		Blocks: len(samples),
	}
}
