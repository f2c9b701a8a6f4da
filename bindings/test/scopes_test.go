package test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/bindings/internal/rig"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/lab/rig/process"
)

const (
	scopeRecords = 20 // as in scopes.py
	allUndecided = "20 records are undecided"
)

// startScope starts scopes.py. It appends and leaves when its input ends.
func startScope(t *testing.T, n nodes, how, timeout string) *process.Process {
	n.btrlog(t, "log", "create", how)
	return process.Options{Pipes: true}.MustStart(t, rig.Command("scopes.py", n.list, how, timeout))
}

func awaitScope(t *testing.T, p *process.Process) {
	line, err := p.Out.ReadString('\n')
	if err != nil {
		t.Fatalf("the program has printed %q, and ended: %s", line, p.Tail())
	}
}

// end waits for a program, and returns its exit code.
func end(t *testing.T, p *process.Process) int {
	cluster.Must(t, p.Await(cluster.Patient(t), "the end", p.Exited))
	return p.ExitCode()
}

func (n nodes) recordsIn(t *testing.T, log string) btrlog.LSN {
	w, err := n.client(t).OpenWriter(cluster.Patient(t), log, btrlog.WriterOptions{})
	cluster.Must(t, err)
	cluster.Must(t, w.Close(cluster.Patient(t)))
	return w.Committed()
}

// Some ways wait only for a second, which a busy machine may exceed.
func TestLeavingAScopeInPythonWaits(t *testing.T) {
	n := startNodes(t, nil)
	for how, brief := range map[string]bool{
		"exit": false, "exception": false, "only-client": false, "async-exit": false,
		"generator": true, "async-generator": true, "collected": true, "unclosed": true,
	} {
		t.Run(how, func(t *testing.T) {
			p := startScope(t, n, how, "60")
			cluster.Must(t, p.In.Close())
			code := end(t, p)
			kept := n.recordsIn(t, how)
			said := strings.Contains(p.Stderr(), "undecided")
			if kept != scopeRecords && (!brief || !said) || code != 0 && how != "exception" && !said {
				t.Fatalf("the log has %d of %d records, after exit code %d and: %s",
					kept, scopeRecords, code, p.Stderr())
			}
		})
	}
}

// The ways with a timeout of an hour must not wait for it.
func TestLeavingAScopeInPythonSaysWhatIsUndecided(t *testing.T) {
	n := startNodes(t, nil)
	const interrupted = -1
	ways := []struct {
		how, timeout string
		code         int
		also         string
	}{
		{"exit", "3", 1, ""}, {"exception", "3", 1, "LookupError"}, {"only-client", "3", 1, ""},
		{"async-exit", "3", 1, ""}, {"generator", "3600", 1, ""}, {"async-generator", "3600", 1, ""},
		{"async-cancel", "3600", 1, "CancelledError"},
		{"collected", "3600", 0, ""}, {"unclosed", "3600", 0, ""}, {"interrupt", "3600", interrupted, ""},
		{"unclosed-interrupt", "3600", interrupted, ""}, {"interrupted-close", "3600", interrupted, ""},
	}
	var programs []*process.Process
	for _, way := range ways {
		programs = append(programs, startScope(t, n, way.how, way.timeout))
		awaitScope(t, programs[len(programs)-1])
	}
	n.Kill()
	for _, p := range programs {
		cluster.Must(t, p.In.Close())
	}
	for i, way := range ways {
		t.Run(way.how, func(t *testing.T) {
			code := end(t, programs[i])
			said := programs[i].Stderr()
			if way.code == interrupted {
				way.code = code
				way.also = "KeyboardInterrupt"
			}
			if code != way.code || !strings.Contains(said, allUndecided) || !strings.Contains(said, way.also) {
				t.Fatalf("want exit code %d with %q and %q, got %d with: %s",
					way.code, allUndecided, way.also, code, said)
			}
		})
	}
}

// When its input ends, the driver in C closes only its client, those in C++ and Rust destroy their
// objects, and that in Java closes nothing.
func TestLeavingAScopeSaysWhatIsUndecided(t *testing.T) {
	n := startNodes(t, nil)
	ways := []struct{ language, last string }{
		{"c", ""}, {"c", "exit"}, {"cpp", ""}, {"rust", ""}, {"rust-async", "abandon-close"}, {"java", ""},
	}
	var drivers []driver
	for i, way := range append(ways, struct{ language, last string }{"java", ""}) {
		log := fmt.Sprint("log", i)
		n.btrlog(t, "log", "create", log)
		d := connect(t, n, way.language)
		for _, command := range []string{"connect timeout 3000ms nodes " + n.list, "writer " + log} {
			wait.For(t, command, func() bool {
				_, f := d.try(command)
				return f.Kind == ""
			})
		}
		drivers = append(drivers, d)
	}
	n.Kill()
	for _, d := range drivers {
		for range scopeRecords {
			d.do(appendBytes(1, patiently))
		}
	}
	for i, way := range ways {
		if way.last != "" {
			_, err := fmt.Fprintln(drivers[i].In, way.last)
			cluster.Must(t, err)
		}
		cluster.Must(t, drivers[i].In.Close())
	}
	// A program that gets the error hears of the records only once.
	f := drivers[len(ways)].fails("close-client", "unavailable", allUndecided)
	if !f.Unknown || f.From != 1 || f.To != scopeRecords {
		t.Fatalf("want the close to report an unknown outcome for LSNs 1 to %d, got %+v", scopeRecords, f)
	}
	for i, way := range ways {
		t.Run(way.language+"-"+way.last, func(t *testing.T) {
			equal(t, end(t, drivers[i].Process), 0)
			if said := drivers[i].Stderr(); !strings.Contains(said, allUndecided) {
				t.Fatalf("want %q on standard error, got %q", allUndecided, said)
			}
		})
	}
}

func TestLeavingAScopeWaits(t *testing.T) {
	n := startNodes(t, nil)
	for language, brief := range map[string]bool{"c": false, "cpp": false, "rust": true, "java": true} {
		t.Run(language, func(t *testing.T) {
			d := connect(t, n, language)
			d.do("create @", "writer @")
			_, err := fmt.Fprint(d.In, strings.Repeat(appendBytes(500000, patiently)+"\n", scopeRecords))
			cluster.Must(t, err)
			cluster.Must(t, d.In.Close())
			equal(t, end(t, d.Process), 0)
			if !brief || !strings.Contains(d.Stderr(), "undecided") {
				equal(t, n.recordsIn(t, language), scopeRecords)
			}
		})
	}
}
