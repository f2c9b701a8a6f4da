//go:build unix

package bucket

import (
	"flag"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/lab/rig/process"
	"github.com/btrlog/btrlog/objstore/faulty"
)

var (
	lasting = flag.Duration("refuse-for", 0, "try every refusal of the object store, each for this long")
	program = flag.String("refusals-program", "", "btrlog for the tests on a bucket, instead of this checkout's")
)

// Trial is one fault, and a site on which a test tries it.
type Trial struct {
	*Site
	Fault Fault
	began time.Time
}

// EachRefusal runs try in parallel subtests, each with a new site. With the flag -refuse-for, there
// is one for each status while the objects are absent and present, and one for stalled replies.
// Without it, there is one for each of the given statuses.
func EachRefusal(t *testing.T, statuses []int, try func(*testing.T, *Trial)) {
	var faults []Fault
	for _, status := range statuses {
		faults = append(faults, Fault{Status: status})
	}
	if *lasting > 0 {
		faults = []Fault{{Stall: true}}
		for _, r := range faulty.Refusals() {
			faults = append(faults, Fault{Status: r.Status}, Fault{Status: r.Status, Present: true})
		}
	}
	t.Parallel()
	for _, f := range faults {
		name := fmt.Sprint(f.Status, "-absent")
		if f.Stall {
			name = "stall"
		} else if f.Present {
			name = fmt.Sprint(f.Status, "-present")
		}
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			try(t, &Trial{Site: NewSite(t, nil), Fault: f})
		})
	}
}

// Begin starts the fault, with the first write that has the text in its key.
func (r *Trial) Begin(text string) {
	f := r.Fault
	f.From = text
	r.Set(f)
}

// AwaitTrouble waits until a request with the text in its key has met the fault.
func (r *Trial) AwaitTrouble(text string) {
	r.t.Helper()
	wait.For(r.t, "a request for "+text, func() bool { return r.Spoiled(text) })
	r.began = time.Now()
}

// AwaitWarning waits until a program has told its operator of the fault. If its objects are present
// or only the replies stall, the program may have nothing to complain of. The status must tell
// then.
func (r *Trial) AwaitWarning(p *process.Process) {
	r.t.Helper()
	if r.Fault.Present || r.Fault.Stall {
		r.AwaitAlarm()
		return
	}
	// The refusal is quoted with its status, after a blank or a bracket.
	status := fmt.Sprint(r.Fault.Status, " ")
	wait.Until(r.t, wait.Patience, func() string {
		if said := p.Output(); !strings.Contains(said, " "+status) && !strings.Contains(said, "("+status) {
			return fmt.Sprintf("%v has not reported the refusal:\n%s", p.Cmd.Args[1:], p.Tail())
		}
		return ""
	})
}

// AwaitAlarm waits until 'cluster status' names the fault.
func (r *Trial) AwaitAlarm() {
	r.t.Helper()
	if r.Fault.Stall {
		r.AwaitStatus("The object store is down")
	} else {
		r.AwaitStatus("The object store refuses writes")
	}
	r.t.Logf("the status names the fault after %v", time.Since(r.began).Round(time.Second))
}

// Lift ends the fault, once it has lasted as long as the flag -refuse-for says.
func (r *Trial) Lift() {
	select {
	case <-time.After(time.Until(r.began.Add(*lasting))):
	case <-r.t.Context().Done():
	}
	r.Set(Fault{})
}

// Full reports whether the flag -refuse-for asks for the full form of the tests.
func Full() bool { return *lasting > 0 }
