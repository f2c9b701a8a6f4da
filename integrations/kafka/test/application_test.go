package test

import (
	"bufio"
	"fmt"
	"os/exec"
	"sync"
	"testing"

	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/lab/rig/process"
)

// seat is a partition in one group.
type seat struct {
	group     string
	partition int
}

// application is a program with real clients, which ends only when its input does. If it has
// consumers, it prints "GROUP got|gave|read PARTITION NUMBER".
type application struct {
	*process.Process
	name    string
	command func() *exec.Cmd
	reading sync.WaitGroup

	mu sync.Mutex // guards owned
	// owned has the number of the last record that was read there, or 0.
	owned map[seat]int64
}

func (a *application) start(t *testing.T) {
	a.reading.Wait()
	a.mu.Lock()
	defer a.mu.Unlock()
	a.owned = map[seat]int64{}
	p := process.Options{Pipes: true}.MustStart(t, a.command())
	a.Process = p

	out := bufio.NewReader(p.Out)
	a.reading.Go(func() {
		var at seat
		var verb string
		var number int64
		for {
			if _, err := fmt.Fscanln(out, &at.group, &verb, &at.partition, &number); err != nil {
				return
			}
			a.note(at, verb, number)
		}
	})
}

func (a *application) note(at seat, verb string, number int64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if verb == "gave" {
		delete(a.owned, at)
	} else {
		a.owned[at] = number
	}
}

func (a *application) lastRead(at seat) (number int64, isOwner bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	number, isOwner = a.owned[at]
	return number, isOwner
}

func (a *application) shareOf(group string) (partitions int) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for at := range a.owned {
		if at.group == group {
			partitions++
		}
	}
	return partitions
}

// leave lets the clients close in order.
func (a *application) leave() error {
	_ = a.In.Close() // the exit code tells
	return a.WaitWithin(3 * wait.Patience)
}
