package test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog/bindings/internal/rig"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
)

// driver sends commands to the program of one language, and checks the answers; see package rig.
// It replaces "@" in commands and results by its language, which thus names its log.
type driver struct {
	rig.Driver
	t        *testing.T
	language string
}

// connect starts a driver and its client.
func connect(t *testing.T, n nodes, language string, options ...string) driver {
	d := startDriver(t, language)
	d.do(strings.Join(append([]string{"connect timeout 60000ms nodes", n.list}, options...), " "))
	return d
}

// startDriver returns a driver that must exit in silence at the end of the test.
func startDriver(t *testing.T, language string) driver {
	p, err := rig.Start(language)
	cluster.Must(t, err)
	t.Cleanup(func() {
		if !p.Exited() {
			if err := errors.Join(p.In.Close(), p.Wait()); err != nil || p.Stderr() != "" {
				t.Errorf("%s ended with %v, and printed: %s", language, err, p.Tail())
			}
		}
	})
	return driver{Driver: p, t: t, language: language}
}

// These are the timeouts of the commands below.
const (
	noWait    = 0
	briefly   = 120 * time.Millisecond
	patiently = time.Minute
)

func appendBytes(size int, timeout time.Duration) string {
	return fmt.Sprintf("append %d %d", size, timeout.Milliseconds())
}

// batch is two records with one position.
type batch struct {
	position int
	sizes    [2]int
}

func appendBatch(b batch, timeout time.Duration) string {
	return fmt.Sprintf("batch %d %d %d %d", b.position, timeout.Milliseconds(), b.sizes[0], b.sizes[1])
}

func syncTo(lsn int, timeout time.Duration) string {
	return fmt.Sprintf("sync %d %d", lsn, timeout.Milliseconds())
}

func archiveTo(lsn int, timeout time.Duration) string {
	return fmt.Sprintf("archive %d %d", lsn, timeout.Milliseconds())
}

// meanings has a sentence for each command whose numbers do not explain themselves.
var meanings = map[string]string{
	"append":   "append %s bytes within %s ms",
	"batch":    "at position %s and within %s ms, append records of %s and %s bytes",
	"sync":     "wait for the commit of LSN %s for %s ms",
	"archive":  "wait for the archive to have LSN %s for %s ms",
	"read":     "read LSN %s",
	"seek":     "find the first LSN from position %s on",
	"scan":     "scan from LSN %s to %s, where 0 is the log's end on that side",
	"backward": "scan from LSN %[2]s down to %[1]s",
	"follow":   "follow from LSN %s for %s records",
	"trim":     "trim below LSN %s",
}

func (d driver) named(text string) string { return strings.ReplaceAll(text, "@", d.language) }

// describe names a command in the message of a failed test.
func (d driver) describe(command string) string {
	text := fmt.Sprintf("%s: %q", d.language, d.named(command))
	words := strings.Fields(command)
	meaning, known := meanings[words[0]]
	if !known {
		return text
	}
	var arguments []any
	for _, word := range words[1:] {
		arguments = append(arguments, word)
	}
	return text + " (" + fmt.Sprintf(meaning, arguments...) + ")"
}

// try returns what a command has printed, and its failure. That has no kind after a success.
func (d driver) try(command string) (string, rig.Failure) {
	d.t.Helper()
	result, err := d.Do(d.named(command))
	if f, ok := errors.AsType[*rig.Failure](err); ok {
		return result, *f
	}
	cluster.Must(d.t, err)
	return result, rig.Failure{}
}

// do runs commands that must succeed, and returns the result of the last.
func (d driver) do(commands ...string) (result string) {
	d.t.Helper()
	for _, command := range commands {
		var f rig.Failure
		result, f = d.try(command)
		if f.Kind != "" {
			d.t.Fatalf("%s: want success, got an error of the kind %q: %s", d.describe(command), f.Kind, f.Message)
		}
	}
	return result
}

// returns runs a command that must succeed. what says what its result means.
func (d driver) returns(command, what string, want any) {
	d.t.Helper()
	wanted := d.named(fmt.Sprint(want))
	if got := d.do(command); got != wanted {
		d.t.Fatalf("%s: want %s to be %q, got %q", d.describe(command), what, wanted, got)
	}
}

// returnsLSN is like returns. An append returns the LSN of its last record.
func (d driver) returnsLSN(command string, want int) {
	d.t.Helper()
	d.returns(command, "the LSN", want)
}

// reads checks one record. The driver compares its bytes, and gives the size -1 if they are wrong.
func (d driver) reads(lsn, size int) {
	d.t.Helper()
	d.returns(fmt.Sprint("read ", lsn), "the record's size (-1 means wrong bytes)", size)
}

func (d driver) hasCommitted(lsn, position int) {
	d.t.Helper()
	d.returns("committed", "the committed LSN and its position", fmt.Sprint(lsn, position))
}

// mentions runs a command that must succeed, and whose result must contain a text.
func (d driver) mentions(command, part string) {
	d.t.Helper()
	if got := d.do(command); !strings.Contains(got, part) {
		d.t.Fatalf("%s: want a result that contains %q, got %q", d.describe(command), part, got)
	}
}

// fails runs a command that must fail with a kind of error, whose message has the given parts. It
// returns the failure without its message, so that the other fields can be compared at once.
func (d driver) fails(command, kind string, parts ...string) rig.Failure {
	d.t.Helper()
	result, f := d.try(command)
	d.checkFailure(command, result, f, kind)
	for _, part := range parts {
		if !strings.Contains(f.Message, part) {
			d.t.Fatalf("%s: want an error that mentions %q, got: %s", d.describe(command), part, f.Message)
		}
	}
	f.Message = ""
	return f
}

func (d driver) checkFailure(command, result string, f rig.Failure, kind string) {
	d.t.Helper()
	if f.Kind == "" {
		d.t.Fatalf("%s: want an error of the kind %q, got success and %q", d.describe(command), kind, result)
	}
	if f.Kind != kind {
		d.t.Fatalf("%s: want an error of the kind %q, got %q: %s", d.describe(command), kind, f.Kind, f.Message)
	}
}

// record is what a scan prints of a record. As in reads, the size is -1 if the bytes are wrong.
type record struct{ lsn, position, size int }

// yields runs a scan or a follow, which must print exactly these records and succeed.
func (d driver) yields(command string, want ...record) {
	d.t.Helper()
	d.checkRecords(command, d.do(command), want)
}

// yieldsAndFails is like yields, for a scan that must fail behind the records.
func (d driver) yieldsAndFails(command, kind string, want ...record) {
	d.t.Helper()
	result, f := d.try(command)
	d.checkFailure(command, result, f, kind)
	d.checkRecords(command, result, want)
}

func (d driver) checkRecords(command, result string, want []record) {
	d.t.Helper()
	var words []string
	for _, r := range want {
		words = append(words, fmt.Sprintf("%d:%d:%d", r.lsn, r.position, r.size))
	}
	if wanted := strings.Join(words, " "); result != wanted {
		d.t.Fatalf("%s: want these %d records, as LSN:position:size, where the size -1 means wrong bytes\n"+
			"want: %s\n got: %s", d.describe(command), len(want), wanted, result)
	}
}
