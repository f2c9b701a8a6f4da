package main

import (
	"fmt"

	"github.com/btrlog/btrlog/bindings/internal/rig"
	"github.com/btrlog/btrlog/lab/rig/process"
	"github.com/btrlog/btrlog/lab/rig/stats"
)

// jarLoads are commands of Java's driver, which prints the time of each round.
var jarLoads = []struct{ what, command string }{
	{"a lone append and its sync", "time 500 1"},
	{"20,000 pipelined appends", "time 1 20000"},
	{"a lone append and its sync, with futures", "time-futures 500 1"},
	{"20,000 pipelined appends, with futures", "time-futures 1 20000"},
}

// jars compares the jar of this checkout with another. Both run on the newest JDK, and take turns.
func jars(g *process.Group, rows *stats.Rows) error {
	var drivers [2]rig.Driver
	for i, jar := range []string{rig.Built("programs/btrlog.jar"), *otherJar} {
		p, err := process.Options{Pipes: true}.Start(rig.Java("java", "-cp", rig.Built("programs")+":"+jar, "Driver"))
		if err != nil {
			return err
		}
		defer p.Kill()
		drivers[i] = rig.Driver{Process: p}
		if err := openLog(g, drivers[i], fmt.Sprint("jar", i)); err != nil {
			return err
		}
	}

	for _, load := range jarLoads {
		fmt.Println("measuring", load.what)
		var times [2][]float64
		for turn := range 2 * (warmUp + *blocks) {
			side := (turn + turn/2) % 2 // each goes first in every other block
			text, err := drivers[side].Do(load.command)
			if err != nil {
				return err
			}
			times[side] = append(times[side], float64(stats.Median(rig.Numbers(text))))
		}
		r := stats.Compare(times[0][warmUp:], times[1][warmUp:])
		rows.AtMost(fmt.Sprintf("%s, over the other jar: %.0f and %.0f µs", load.what, r.A/1e3, r.B/1e3), r, 1.1, 1)
	}
	return nil
}
