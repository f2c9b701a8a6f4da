// Package lstpeers benchmarks the lst storage engine and compares it with other Go engines. Run it
// in the bench directory:
//
//	go run . lstpeers
package lstpeers

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"strings"
	"syscall"

	"github.com/btrlog/btrlog/lab/bench/load"
	"github.com/btrlog/btrlog/lab/bench/peers"
	"github.com/btrlog/btrlog/lst/lstbench"
)

// Main runs the subcommand.
func Main(args []string) error {
	f := flag.NewFlagSet("lstpeers", flag.ExitOnError)
	jsonFile := f.String("json", "", "output file for all results and their methods, as JSON")
	dir := f.String("dir", "", "directory on the device to measure (default: the temporary directory)")
	quick := f.Bool("quick", false, "use less data")
	large := f.Bool("large", false, "use the full data sizes; needs 14 GB of disk")
	rows := f.String("rows", "", "comma-separated lst benchmarks to run; 'none' skips them")
	with := f.String("peers", "unforced,forced,reopen",
		"comma-separated comparisons with other engines; 'none' skips them")
	rounds := f.Int("rounds", 6, "how many writers of each engine are killed")
	blocks := f.Int("blocks", 30, "interleaved blocks of each comparison with a peer")
	seed := f.Uint64("seed", 1, "seed for all random choices")
	size := f.Int("size", 0, "bytes per record in range-streams, refresh and open-young (default 128), and per "+
		"value in get-kv (default 1024)")
	if err := f.Parse(args); err != nil {
		return err
	}
	if f.NArg() > 0 {
		return fmt.Errorf("unexpected argument %q", f.Arg(0))
	}
	if *quick && *large {
		return fmt.Errorf("-quick and -large exclude each other")
	}
	scale := lstbench.Normal
	if *quick {
		scale = lstbench.Small
	} else if *large {
		scale = lstbench.Large
	}
	tmp, err := os.MkdirTemp(*dir, "lstpeers-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(tmp)

	rep := &report{Machine: load.Here(tmp), Scale: [...]string{"small", "normal", "large"}[scale], Seed: *seed,
		Peers: versions()}
	rep.MTU = 0 // nothing crosses a network
	line := statusLine()
	each := func(r lstbench.Result) {
		line("")
		fmt.Printf("%-8s %s: %s %s (%s to %s)\n",
			r.Verdict, r.What, lstbench.Number(r.Value), r.Unit, lstbench.Number(r.Low), lstbench.Number(r.High))
		rep.Results = append(rep.Results, r)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	show := func(row string, done, total int) error {
		line(fmt.Sprintf("%s %d of %d", row, done, total))
		return ctx.Err()
	}
	fmt.Printf("seed %d, up to %d MB on disk, %s\n", *seed, scale.DiskBytes()>>20, rep.Device)

	b := &peers.Bench{Dir: tmp, Blocks: *blocks, Seed: *seed, Device: rep.Device, Progress: show}
	for _, e := range append([]peers.Engine{peers.LST}, peers.Others...) {
		if err := show("kill -9 of "+e.Name, 0, *rounds); err != nil {
			return err
		}
		p, err := peers.Class(e, tmp+"/class-"+strings.ReplaceAll(e.Name, "/", "-"), *rounds, *seed)
		if err != nil {
			return err
		}
		line("")
		fmt.Printf("class    %s (%s): %d acknowledged, %d lost in %d kills\n",
			p.Engine, p.Config, p.Acked, p.Lost, p.Rounds)
		rep.Proofs = append(rep.Proofs, p)
	}
	comparisons := map[string]func() ([]lstbench.Result, error){
		"unforced": func() ([]lstbench.Result, error) { return b.Unforced(rep.Proofs) },
		"forced":   b.Forced,
		"reopen":   func() ([]lstbench.Result, error) { return b.Reopen() },
		"none":     func() ([]lstbench.Result, error) { return nil, nil },
	}
	for _, name := range strings.Split(*with, ",") {
		fn := comparisons[name]
		if fn == nil {
			return fmt.Errorf("no comparison %q", name)
		}
		results, err := fn()
		for _, r := range results {
			each(r)
		}
		if err != nil {
			return err
		}
	}
	if *rows != "none" {
		c := lstbench.Config{Dir: tmp, Scale: scale, Seed: *seed, RecordBytes: *size, Progress: show}
		if *rows != "" {
			c.Rows = strings.Split(*rows, ",")
		}
		if _, err := lstbench.Run(c, each); err != nil {
			return err
		}
	}
	line("")
	if *jsonFile != "" {
		if err := load.WriteJSON(*jsonFile, rep); err != nil {
			return err
		}
	}
	fmt.Print("\n", rep.markdown())
	return rep.result().Save()
}

// statusLine shows the running benchmark, but only on a terminal. An empty text removes the line.
func statusLine() func(text string) {
	st, err := os.Stderr.Stat()
	if err != nil || st.Mode()&os.ModeCharDevice == 0 {
		return func(string) {}
	}
	return func(text string) { fmt.Fprintf(os.Stderr, "\r%s\x1b[K", text) }
}
