package main

import (
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/lab/rig/stats"
)

// takeover kills each gateway once, after 256 MiB were written.
func (b *bench) takeover() {
	p := newProducer(b.seeds, "t", 300)
	defer p.Close()
	var worst float64
	for id, g := range b.gateways {
		check(wait.Poll(ctx, "even shares", func() (bool, error) { return p.ledBy(int32(id)) == 100, nil }))
		p.write(ctx, 256)
		began := time.Now()
		g.Kill()
		p.touch()
		worst = max(worst, time.Since(began).Seconds())
		fmt.Printf("gateway %d was replaced in %.2f s\n", id, time.Since(began).Seconds())
		check(g.Start(ctx))
	}
	b.rows.AtMost("seconds until a killed gateway's 100 partitions take writes, worst of 3",
		stats.Compare([]float64{worst}, []float64{1}), 5, 0)
}

// usage returns the resident MiB and the CPU time of some processes.
func usage(pids ...int) (memory float64, cpu time.Duration) {
	for _, pid := range pids {
		var n, pages int64
		must(fmt.Sscan(string(must(os.ReadFile(fmt.Sprintf("/proc/%d/statm", pid)))), &n, &pages))
		memory += float64(pages*int64(os.Getpagesize())) / (1 << 20)
		for _, thread := range must(filepath.Glob(fmt.Sprintf("/proc/%d/task/*/schedstat", pid))) {
			must(fmt.Sscan(string(must(os.ReadFile(thread))), &n))
			cpu += time.Duration(n)
		}
	}
	return memory, cpu
}

// idle measures partitions that are open and have a record.
func (b *bench) idle() {
	const quiet, window = 15 * time.Second, 45 * time.Second
	var memory, cpu []float64
	gateway := b.gateways[0].Pid
	nodes := []int{b.Nodes[0].Pid, b.Nodes[1].Pid, b.Nodes[2].Pid}
	for i, more := range []int32{1000, 9000} {
		began := time.Now()
		newProducer(b.seeds, fmt.Sprint("t", i), more).Close()
		fmt.Printf("%d more partitions were created and written in %.1f s\n", more, time.Since(began).Seconds())
		time.Sleep(quiet)
		_, before := usage(gateway)
		_, nodesBefore := usage(nodes...)
		time.Sleep(window)
		resident, after := usage(gateway)
		nodesResident, nodesAfter := usage(nodes...)
		memory = append(memory, resident)
		cpu = append(cpu, 100*float64(after-before)/float64(window))
		fmt.Printf("the gateway: %.0f MiB, %.2f %% of a core; all nodes: %.0f MiB, %.2f %%\n", resident, cpu[i],
			nodesResident,
			100*float64(nodesAfter-nodesBefore)/float64(window))
	}
	b.rows.AtMost("the gateway's memory, 10,000 partitions over 1,000", stats.Compare(memory[1:], memory[:1]), 10, 0)
	b.rows.AtMost("its idle CPU time", stats.Compare(cpu[1:], cpu[:1]), 10, 0)
}
