// Package page measures everything that docs/BENCHMARKS.md shows, and writes that page's tables,
// figures and list of misses. "make bench WHAT=page" runs it.
//
// Nothing else writes the page, and it is written whole or not at all, so its figures are all from
// one commit and one machine. The results are kept in .cache/page. After a failure, the command
// therefore repeats only the benchmarks that did not finish, unless the code has changed.
package page

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/btrlog/btrlog/lab/bench/load"
	"github.com/btrlog/btrlog/lab/rig/result"
)

// Main runs the subcommand.
func Main(args []string) error {
	f := flag.NewFlagSet("page", flag.ExitOnError)
	quick := f.Bool("quick", false, "try every step with short runs, and write the page to .cache/page/quick")
	if err := f.Parse(args); err != nil {
		return err
	}

	docs := load.InCheckout("docs")
	m := measurement{runner: load.InCheckout("lab/bench/run"), machine: load.Here(os.TempDir()), quick: *quick}
	var err error
	if m.quick {
		m.commit = "quick"
	} else if m.commit, err = codeCommit(load.InCheckout(".")); err != nil {
		return err
	}
	m.dir = load.InCheckout(filepath.Join(".cache/page", m.commit))

	results, err := m.measure(parts)
	if err != nil {
		return err
	}
	old, err := os.ReadFile(filepath.Join(docs, pageName))
	if err != nil {
		return err
	}
	text, err := render(string(old), m.conditions(), results)
	if err != nil {
		return err
	}

	if m.quick {
		docs = m.dir
	} else if err := copyFiles(filepath.Join(docs, "figures"), m.figures()); err != nil {
		return err
	}
	fmt.Println("writing", filepath.Join(docs, pageName))
	return os.WriteFile(filepath.Join(docs, pageName), []byte(text), 0o644)
}

const pageName = "BENCHMARKS.md"

// codeCommit returns the last commit that changed anything but the manual. It refuses uncommitted
// code, whose figures nobody could repeat.
func codeCommit(checkout string) (string, error) {
	git := func(args ...string) (string, error) {
		cmd := exec.Command("git", append(args, "--", ".", ":!*.md", ":!docs")...)
		cmd.Dir = checkout
		cmd.Stderr = os.Stderr
		out, err := cmd.Output()
		if err != nil {
			return "", fmt.Errorf("git %s: %w", args[0], err)
		}
		return strings.TrimSpace(string(out)), nil
	}
	changes, err := git("status", "--porcelain")
	if err != nil {
		return "", err
	}
	if changes != "" {
		return "", fmt.Errorf("the page names the commit that it measures; commit these changes, or pass -quick:\n%s",
			changes)
	}
	return git("log", "-1", "--format=%h")
}

// measurement is one run of all the page's benchmarks.
type measurement struct {
	runner  string // the program that builds and runs a benchmark
	commit  string
	machine load.Machine
	dir     string // for the results
	quick   bool
}

// outcome is a part with its result.
type outcome struct {
	part
	result.Result
}

func (m *measurement) figures() string { return filepath.Join(m.dir, "figures") }

func (m *measurement) conditions() string {
	return fmt.Sprintf("The figures are from commit %s, on %s.", m.commit, m.machine.Hardware())
}

// measure goes on after a failure, so that one missing program does not waste an unattended hour.
func (m *measurement) measure(parts []part) ([]outcome, error) {
	if err := m.claimDirectory(); err != nil {
		return nil, err
	}
	var outcomes []outcome
	var failures []error
	began := time.Now()
	for i, p := range parts {
		fmt.Printf("\n== %s, %d of %d, after %v\n", p.benchmark, i+1, len(parts), time.Since(began).Round(time.Second))
		r, err := m.resultOf(p)
		if err != nil {
			failures = append(failures, fmt.Errorf("%s: %w", p.benchmark, err))
		}
		outcomes = append(outcomes, outcome{p, r})
	}
	fmt.Printf("\n== measured for %v\n", time.Since(began).Round(time.Second))
	if len(failures) > 0 {
		return nil, fmt.Errorf("the page is unchanged; run the command again to repeat only these:\n%w",
			errors.Join(failures...))
	}
	return outcomes, nil
}

// claimDirectory refuses results that came from another machine, as with a copied checkout.
func (m *measurement) claimDirectory() error {
	if err := os.MkdirAll(m.figures(), 0o755); err != nil {
		return err
	}
	path := filepath.Join(m.dir, "machine")
	earlier, err := os.ReadFile(path)
	if errors.Is(err, os.ErrNotExist) {
		return os.WriteFile(path, []byte(m.machine.Hardware()), 0o644)
	}
	if err == nil && string(earlier) != m.machine.Hardware() {
		return fmt.Errorf("%s has results of another machine (%s); delete that directory", m.dir, earlier)
	}
	return err
}

// resultOf runs a benchmark, unless an earlier call has left its result.
func (m *measurement) resultOf(p part) (result.Result, error) {
	path := filepath.Join(m.dir, p.benchmark+".json")
	if r, err := result.Load(path); !errors.Is(err, os.ErrNotExist) {
		fmt.Println("taking", path)
		return r, err
	}

	args := slices.Concat([]string{p.benchmark}, strings.Fields(p.flags))
	if m.quick {
		args = append(args, strings.Fields(p.quickFlags)...)
	}
	if p.draws {
		args = append(args, "-figures", m.figures())
	}
	fmt.Println(strings.Join(args, " "))
	cmd := exec.Command(m.runner, args...)
	cmd.Env = append(os.Environ(), result.Variable+"="+path)
	cmd.Stdout = os.Stdout
	cmd.Stderr = os.Stderr
	failure := cmd.Run()

	// Some benchmarks also exit with an error if they miss a target, but then they leave a result.
	r, err := result.Load(path)
	if errors.Is(err, os.ErrNotExist) {
		return r, errors.Join(errors.New("it left no result"), failure)
	}
	return r, err
}

func copyFiles(to, from string) error {
	files, err := os.ReadDir(from)
	if err != nil {
		return err
	}
	for _, f := range files {
		content, err := os.ReadFile(filepath.Join(from, f.Name()))
		if err != nil {
			return err
		}
		if err := os.WriteFile(filepath.Join(to, f.Name()), content, 0o644); err != nil {
			return err
		}
	}
	return nil
}
