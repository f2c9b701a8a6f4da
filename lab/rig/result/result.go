// Package result carries what a benchmark has measured to the program that writes
// docs/BENCHMARKS.md. The benchmarks live in several modules, so it goes through a file.
package result

import (
	"encoding/json"
	"fmt"
	"os"

	"github.com/btrlog/btrlog/lab/rig/stats"
)

// Variable is the environment variable that names the file for a result.
const Variable = "BENCH_RESULT"

// Result is the outcome of one complete run of a benchmark.
type Result struct {
	// Tables has Markdown for the page, by the name of the marker that it follows there.
	Tables map[string]string `json:"tables,omitempty"`
	// Rows has the targets with their verdicts.
	Rows stats.Rows `json:"rows"`
}

// Save writes the result to the file that Variable names, if it is set. A benchmark calls it only
// if it has measured everything, because that is how its caller tells a miss from a failure.
func (r Result) Save() error {
	path := os.Getenv(Variable)
	if path == "" {
		return nil
	}
	text, err := json.MarshalIndent(r, "", "  ")
	if err != nil {
		return err
	}
	return os.WriteFile(path, text, 0o644)
}

// Load reads a file that Save has written.
func Load(path string) (Result, error) {
	var r Result
	text, err := os.ReadFile(path)
	if err != nil {
		return r, err
	}
	if err := json.Unmarshal(text, &r); err != nil {
		return r, fmt.Errorf("reading %s: %w; delete it to measure again", path, err)
	}
	return r, nil
}
