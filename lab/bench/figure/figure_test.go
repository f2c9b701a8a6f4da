package figure

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"testing"
)

func TestAShortAxisHasAllItsLabelsWithRoomToSpare(t *testing.T) {
	dir := t.TempDir()
	line := Line{Name: "p50"}
	line.Add(3, 100)
	line.Add(6, 900)
	if err := Dir(dir).DrawLog("nodes", "Cost", "nodes", "µs", line); err != nil {
		t.Fatal(err)
	}
	svg, err := os.ReadFile(filepath.Join(dir, "nodes.svg"))
	if err != nil {
		t.Fatal(err)
	}
	number := func(pattern string) float64 {
		match := regexp.MustCompile(pattern).FindSubmatch(svg)
		if match == nil {
			t.Fatalf("the figure lacks %s", pattern)
		}
		n, err := strconv.ParseFloat(string(match[1]), 64)
		if err != nil {
			t.Fatal(err)
		}
		return n
	}

	width := number(`<svg width="([\d.]+)pt"`)
	for nodes := 3; nodes <= 6; nodes++ {
		if x := number(fmt.Sprintf(`<text x="([\d.]+)"[^>]*>%d<`, nodes)); x > width-20 {
			t.Errorf("the label %d begins at %v of %v points", nodes, x, width)
		}
	}
}
