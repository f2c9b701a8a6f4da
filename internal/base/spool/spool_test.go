package spool

import (
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func notice(dropped uint64) []byte { return fmt.Appendf(nil, "%d dropped\n", dropped) }

func TestAMessageIsOutWhenWriteReturns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out strings.Builder
		w := New(&out, notice)
		long := strings.Repeat("x", 2*maxBytes)
		for _, message := range []string{"one", long, "three"} {
			_, _ = io.WriteString(w, message)
			if !strings.HasSuffix(out.String(), message) {
				t.Fatalf("%.10q is not out", message)
			}
		}
	})
}

func TestAReaderThatStopsCostsMessagesAndNoTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reader, pipe := io.Pipe()
		w := New(pipe, notice)
		const size, extra = 1 << 10, 7
		var want strings.Builder
		began := time.Now()
		for i := range maxBytes/size + extra {
			message := fmt.Sprintf("%*d\n", size-1, i)
			_, _ = io.WriteString(w, message)
			if i < maxBytes/size {
				want.WriteString(message)
			}
		}
		w.Flush(time.Second)
		if took := time.Since(began); took != moment+time.Second || w.Dropped() != extra {
			t.Errorf("it took %v, and dropped %d messages", took, w.Dropped())
		}

		go func() {
			w.Flush(time.Hour)
			_, _ = io.WriteString(w, "later\n")
			_ = pipe.Close()
		}()
		got, err := io.ReadAll(reader)
		if err != nil || string(got) != want.String()+"7 dropped\nlater\n" {
			t.Errorf("the reader got %d bytes that end in %q: %v", len(got), got[max(0, len(got)-30):], err)
		}

		_, _ = io.WriteString(w, "nobody reads this")
		if w.Dropped() != extra+1 {
			t.Errorf("a message to a closed pipe was not counted: %d", w.Dropped())
		}
	})
}
