package cli

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
)

func TestSizes(t *testing.T) {
	for n, want := range map[int64]string{
		0:              "0 B",
		1:              "1 B",
		1023:           "1023 B",
		1024:           "1 KiB",
		1536:           "1.5 KiB",
		16 << 20:       "16 MiB",
		16<<20 + 1<<19: "16.5 MiB",
		1<<63 - 1:      "8 EiB",
	} {
		if got := HumanBytes(n); got != want {
			t.Errorf("humanBytes(%d) is %q, want %q", n, got, want)
		}
	}
	for s, want := range map[string]int64{
		"0":     0,
		"17":    17,
		"17B":   17,
		"4KiB":  4096,
		"16MiB": 16 << 20,
		"7EiB":  7 << 60,
	} {
		var b ByteSize
		if err := b.Set(s); err != nil || int64(b) != want {
			t.Errorf("size %q is %d, %v; want %d", s, b, err, want)
		}
		if b != 0 && s != "17" && s != "17B" {
			var again ByteSize
			if err := again.Set(b.String()); err != nil || again != b {
				t.Errorf("size %q is written as %q, which is %d, %v", s, b.String(), again, err)
			}
		}
	}
	for _, s := range []string{"", "x", "MiB", "-1", "1,5MiB", "1M", "1.5", "8EiB", "99999999999999999999"} {
		var b ByteSize
		if err := b.Set(s); err == nil {
			t.Errorf("size %q is taken for %d", s, b)
		}
	}
}

func TestProgressLine(t *testing.T) {
	for _, c := range []struct {
		records, bytes, total, count int64
		want                         string
	}{
		{1000, 1 << 20, 0, 0, "appended 1000 records, 1 MiB, 500 records/s, 512 KiB/s"},
		{1, 1 << 20, 4 << 20, 0, "appended 1 record, 1 MiB, 0 records/s, 512 KiB/s, 25%, 6s left"},
		{0, 0, 4 << 20, 0, "appended 0 records, 0 B, 0 records/s, 0 B/s"},
		{3, 1 << 20, 0, 12, "appended 3 records, 1 MiB, 2 records/s, 512 KiB/s, 25%, 6s left"},
		{12, 0, 0, 12, "appended 12 records, 0 B, 6 records/s, 0 B/s, 100%, 0s left"},
	} {
		p := Progress{Total: c.total, count: c.count}
		if got := progressLine("appended", c.records, c.bytes, p.share(c.records, c.bytes),
			2*time.Second); got != c.want {
			t.Errorf("%+v gives %q", c, got)
		}
	}
}

func TestOneLine(t *testing.T) {
	err := errors.Join(errors.New("btrlog: a\r\nb"), errors.New("c: btrlog: d"))
	if got, want := OneLine(err.Error()), "a; b; c: d"; got != want {
		t.Errorf("%q, want %q", got, want)
	}
}

// What takes long is announced; what does not take long is not.
func TestNotice(t *testing.T) {
	outcomeError := make(chan string, 1)
	w := onWrite(func(p []byte) { outcomeError <- string(p) })
	done := NoticeAfter(w, "preparing node n1 in /d", time.Nanosecond)
	select {
	case got := <-outcomeError:
		if got != "preparing node n1 in /d …\n" {
			t.Errorf("the notice is %q", got)
		}
	case <-time.After(time.Minute):
		t.Fatal("no notice within a minute")
	}
	done()
	NoticeAfter(w, "quick", time.Hour)()
	if len(outcomeError) > 0 {
		t.Errorf("a notice of what was done in time: %q", <-outcomeError)
	}
	var notTerminal bytes.Buffer
	SlowNotice(&notTerminal, "x")()
	Stopped(&notTerminal)
	if notTerminal.Len() > 0 {
		t.Errorf("what is no terminal is told %q", notTerminal.String())
	}
}

// A node that runs with another disk needs no start: the advice names what must come first, and the
// command that adopts it.
func TestAdviceOnReplaced(t *testing.T) {
	for _, c := range []struct {
		missing, replaced []string
		want              string
	}{
		{[]string{"n1", "n2"}, nil, "start the missing nodes, then run the command again"},
		{
			[]string{"n1", "n2"},
			[]string{"n2"},
			"start n1; then 'btrlog log replace orders --node n2=n2' adopts the new disks",
		},
		{
			[]string{"n1", "n2"},
			[]string{"n1", "n2"},
			"bring back one of the original disks of n1, n2; with enough of them " +
				"'btrlog log replace orders --node n1=n1 --node n2=n2' adopts the new disks; " +
				"if they are lost for good, " +
				"see 'btrlog log recover --help'",
		},
	} {
		err := &btrlog.Error{
			Kind:     btrlog.ErrUnavailable,
			Op:       "open writer",
			Log:      "orders",
			Missing:  c.missing,
			Replaced: c.replaced,
		}
		if got := Advice(fmt.Errorf("around it: %w", err)); got != c.want {
			t.Errorf("missing %v, replaced %v: %q, want %q", c.missing, c.replaced, got, c.want)
		}
	}
}

// A backend that was left out at the build is not an unknown scheme.
func TestLeftOut(t *testing.T) {
	was := LeftOut
	LeftOut = map[string]string{"gs": "nogcs"}
	t.Cleanup(func() { LeftOut = was })
	var usage *usageError
	if err := CheckStoreURL("gs://bucket"); !errors.As(err, &usage) ||
		!strings.Contains(err.Error(), "built without the backend for gs:// (build tag nogcs)") {
		t.Error(err)
	}
	if err := CheckStoreURL("az://container"); err != nil {
		t.Error(err)
	}
}

// onWrite is called for each write.
type onWrite func(p []byte)

func (f onWrite) Write(p []byte) (int, error) {
	f(p)
	return len(p), nil
}
