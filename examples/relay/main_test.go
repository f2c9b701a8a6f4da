package main

import (
	"context"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/btrlogtest"
)

// A second relay resumes where the first one ended, and the log holds the stream exactly once.
func TestRelayResumes(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute) // for a busy machine
	defer cancel()
	_, client := btrlogtest.Start(t)
	_, err := client.Create(ctx, "stream", btrlog.LogOptions{Positions: true})
	must(err)

	for _, run := range []struct{ input, first, last string }{
		{"hello, ", "resume 0\n", "ack 7\n"},
		{"world", "resume 7\n", "ack 12\n"},
	} {
		var acks strings.Builder
		must(relay(ctx, client, iotest.OneByteReader(strings.NewReader(run.input)), &acks))
		if got := acks.String(); !strings.HasPrefix(got, run.first) || !strings.HasSuffix(got, run.last) {
			t.Errorf("the relay of %q printed %q", run.input, got)
		}
	}
	r, err := client.OpenReader(ctx, "stream")
	must(err)
	var got []byte
	for rec, err := range r.Scan(ctx, 0, 0) {
		must(err)
		got = append(got, rec.Data...)
	}
	if string(got) != "hello, world" {
		t.Errorf("the log holds %q", got)
	}
}
