package main

import (
	"fmt"
	"os"
)

// cpuTicks is the time that all cores together have spent so far.
type cpuTicks struct{ idle, all float64 }

func readTicks() (t cpuTicks) {
	text, _ := os.ReadFile("/proc/stat") // without it, the share is not a number
	var user, nice, system, idle, waiting, irq, softIRQ, stolen float64
	_, _ = fmt.Sscanf(string(text), "cpu %f %f %f %f %f %f %f %f",
		&user, &nice, &system, &idle, &waiting, &irq, &softIRQ, &stolen)
	t.idle = idle + waiting
	t.all = t.idle + user + nice + system + irq + softIRQ + stolen
	return t
}

// busyPercent returns how much of the machine was used since the ticks were read. Both regions and
// the link share the cores, so near 100 a figure says more about those than about the mirror.
func (t cpuTicks) busyPercent() float64 {
	now := readTicks()
	return 100 * (1 - (now.idle-t.idle)/(now.all-t.all))
}
