// Command agent is the init process of the virtual machine. It also runs the workload for the
// storage engine tests.
package main

import (
	"fmt"
	"os"

	"github.com/btrlog/btrlog/lab/drills/powercut/guest"
)

func main() {
	if os.Getpid() == 1 {
		guest.Agent()
		return
	}
	if err := guest.Worker(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "worker:", err)
		os.Exit(1)
	}
}
