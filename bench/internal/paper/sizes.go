package paper

import (
	"encoding/json"
	"fmt"
	"os"

	"github.com/btrlog/btrlog/bench/figure"
	"github.com/btrlog/btrlog/internal/testkit/stats"
)

// sizesFigure plots the cost of a record against its size, from the results of appendpath.
func (o *options) sizesFigure() error {
	text, err := os.ReadFile(o.sizes)
	if err != nil {
		return err
	}
	var results struct {
		Curve []struct {
			Bytes float64     `json:"bytes"`
			P50   stats.Ratio `json:"alone_p50_over_floor"`
			Rate  float64     `json:"pipelined_records_per_s"`
		} `json:"curve"`
	}
	if err := json.Unmarshal(text, &results); err != nil {
		return fmt.Errorf("reading %s: %w", o.sizes, err)
	}
	if len(results.Curve) == 0 {
		return fmt.Errorf("%s has no curve; create it with 'appendpath sizes -only curve -json FILE'", o.sizes)
	}
	alone, floor := figure.Line{Name: "one at a time, p50"}, figure.Line{Name: "floor, p50", Rule: true}
	pipelined := figure.Line{Name: "pipelined, time per record"}
	for _, p := range results.Curve {
		alone.Add(p.Bytes, p.P50.A)
		floor.Add(p.Bytes, p.P50.B)
		pipelined.Add(p.Bytes, 1e6/p.Rate)
	}
	return o.figures.DrawLog("sizes", "Cost of a record by size", "bytes", "µs", alone, floor, pipelined)
}
