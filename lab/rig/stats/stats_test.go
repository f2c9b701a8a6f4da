package stats

import (
	"testing"
	"time"
)

func TestCompare(t *testing.T) {
	r := Compare([]float64{2, 4, 6, 8}, []float64{1, 2, 2, 4})
	if r.Ratio != 3 || r.Low != 2 || r.High != 3 || r.Blocks != 4 {
		t.Errorf("%+v", r)
	}
}

func TestQuantileIsASampleAndNeverTheSmallerNeighbour(t *testing.T) {
	v := []time.Duration{4, 1, 3, 2}
	for q, want := range map[float64]time.Duration{0: 1, 0.25: 2, 0.5: 3, 0.99: 4, 1: 4} {
		if got := At(v, q); got != want {
			t.Errorf("At(%v, %g) = %d, want %d", v, q, got, want)
		}
	}
	if v[0] != 4 || Median([]float64{}) != 0 {
		t.Errorf("the samples are now %v, and the median of nothing is %g", v, Median([]float64{}))
	}
}

func TestTableFillsShortRows(t *testing.T) {
	table := NewTable("what\tµs\tverdict")
	table.Add("a|b\t%d", 1000)
	table.Add("longer\t%d\tmissed", 7)
	if got, want := table.String(), "what    µs    verdict\na|b     1000\nlonger  7     missed\n"; got != want {
		t.Errorf("got\n%swant\n%s", got, want)
	}
	const want = "| what | µs | verdict |\n|---|---|---|\n| a\\|b | 1000 |  |\n| longer | 7 | missed |\n"
	if got := table.Markdown(); got != want {
		t.Errorf("got\n%swant\n%s", got, want)
	}
}
