package lstcmd

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog/internal/cli"
	"github.com/btrlog/btrlog/lst/lstbench"
)

// lstBenchCommand returns the 'lst bench' command.
func lstBenchCommand() *cobra.Command {
	var dir string
	var rows []string
	var quick, large, asJSON bool
	var seed uint64
	cmd := &cobra.Command{
		Use:   "bench",
		Short: "Benchmark the storage engine against its requirements",
		Long: `Benchmark the storage engine against its requirements. Each requirement is called a row.
Each speed is compared with a baseline that does the same work in the same run. All other
values are measured externally, without using the engine's own counters. Each result
includes its spread, the counting method, the device and the mode. The benchmark writes
only to its own directory, which it removes at the end.

The exit code is 1 if a mandatory target is missed. On a busy machine, other load may be
the cause.

The rows are:

  ` + strings.Join(lstbench.Rows(), "\n  "),
		Example: `  btrlog lst bench --quick
  btrlog lst bench --rows index-dense,append-raw --dir /mnt/nvme
  btrlog lst bench --json > result.json`,
		Args: cli.NoArgs,
	}
	f := cmd.Flags()
	f.StringVar(&dir, "dir", "", "run in a subdirectory of this directory (default: the temporary directory)")
	f.StringSliceVar(&rows, "rows", nil, "comma-separated names of the rows to run")
	f.BoolVar(&quick, "quick", false, "use less data: up to "+cli.HumanBytes(lstbench.Small.DiskBytes())+
		" on disk at a time instead of "+cli.HumanBytes(lstbench.Normal.DiskBytes()))
	f.BoolVar(&large, "large", false,
		"use the full data sizes: up to "+cli.HumanBytes(lstbench.Large.DiskBytes())+" on disk")
	f.Uint64Var(&seed, "seed", 1, "seed for all random choices")
	cli.JSONFlag(cmd, &asJSON, "the results as one JSON document")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		lstbench.Child() // takes over if a row started this process as its writer
		if quick && large {
			return cli.Usagef("--quick and --large cannot be combined")
		}
		scale := lstbench.Normal
		if quick {
			scale = lstbench.Small
		} else if large {
			scale = lstbench.Large
		}
		out, line := cmd.OutOrStdout(), cli.NewStatusLine(cmd.ErrOrStderr())
		report := func(r lstbench.Result) {
			if line.Clear(); !asJSON {
				fmt.Fprint(out, resultText(r))
			}
		}
		if !asJSON {
			fmt.Fprintf(out, "seed %d, up to %s on disk\n", seed, cli.HumanBytes(scale.DiskBytes()))
		}
		results, err := lstbench.Run(lstbench.Config{
			Dir:       dir,
			Rows:      rows,
			Scale:     scale,
			Seed:      seed,
			ChildArgs: []string{"lst", "bench"},
			Progress: func(row string, done, total int) error {
				line.Show(row, done, total)
				return cmd.Context().Err()
			},
		}, report)
		line.Clear()
		if errors.Is(err, lstbench.ErrRow) {
			return cli.AsUsage(err)
		}
		if asJSON {
			e := json.NewEncoder(out)
			e.SetIndent("", "  ")
			e.SetEscapeHTML(false)
			doc := struct {
				Seed    uint64            `json:"seed"`
				Results []lstbench.Result `json:"results"`
			}{seed, results}
			if jerr := e.Encode(doc); err == nil {
				err = jerr
			}
		}
		if err != nil {
			return err
		}
		missed := 0
		for _, r := range results {
			if r.Verdict == lstbench.Missed {
				missed++
			}
		}
		if missed > 0 {
			if !asJSON {
				fmt.Fprintf(out, "%s missed the target\n", cli.Plural(int64(missed), "value"))
			}
			return &cli.ExitError{Code: cli.ExitFailure}
		}
		return nil
	}
	return cmd
}

func resultText(r lstbench.Result) string {
	var b strings.Builder
	fmt.Fprintf(&b, "%-8s %s: %s %s", r.Verdict, r.What, lstbench.Number(r.Value), r.Unit)
	if r.Blocks > 1 {
		fmt.Fprintf(&b, " (%s to %s)", lstbench.Number(r.Low), lstbench.Number(r.High))
	}
	if r.Must != nil {
		fmt.Fprintf(&b, ", must be %v", r.Must)
	}
	if r.Aim != nil {
		fmt.Fprintf(&b, ", aim %v", r.Aim)
	}
	fmt.Fprintf(&b, "\n         %s, %s; %s\n", r.Device, r.Mode, r.Counted)
	for _, n := range r.Notes {
		fmt.Fprintf(&b, "         %s\n", n)
	}
	return b.String()
}
