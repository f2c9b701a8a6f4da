package main_test

import (
	"context"
	"path/filepath"
	"strings"
	"testing"

	"github.com/btrlog/btrlog"
)

func TestPositions(t *testing.T) {
	name := newLog(t) + "-wal"
	good(t, "", onShared(t, "create", "--positions", name)...)
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	client, err := btrlog.Connect(ctx, btrlog.Config{Nodes: shared.server.Addresses})
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	w, err := client.OpenWriter(ctx, name, btrlog.WriterOptions{})
	if err != nil {
		t.Fatal(err)
	}
	for i, rec := range []string{"a", "b", "c"} {
		if _, err := w.AppendAt(ctx, btrlog.Position(10*(i+1)), []byte(rec)); err != nil {
			t.Fatal(err)
		}
	}
	if err := w.Close(ctx); err != nil {
		t.Fatal(err)
	}
	prints := func(want string, args []string) {
		t.Helper()
		if got := good(t, "", args...); !strings.Contains(got, want) {
			t.Errorf("%v printed %q, want %q", args, got, want)
		}
	}
	prints(`"positions":true`, onShared(t, "info", "--json", name))
	prints(`"position":20,"size_bytes":1`, onShared(t, "cat", "--json", name))
	if got := good(t, "", onShared(t, "cat", "--from-position", "11", name)...); got != "bc" {
		t.Errorf("from position 11: %q", got)
	}
	prints("c", onShared(t, "cat", "--from-position", "30", name))
	prints("\x14\x00\x00\x00\x00\x00\x00\x00b", onShared(t, "export", name))
	good(t, "", onShared(t, "trim", "--before-position", "20", name)...)
	file := filepath.Join(t.TempDir(), "export")
	prints("holds 2 records", onShared(t, "export", "--output", file, name))
	prints("bc", []string{"log", "export", "--read", file})
	prints("b\nc\n", []string{"log", "export", "--read", file, "--lines"})
	prints("\x00\x00\x00\x01b\x00\x00\x00\x01c", []string{"log", "export", "--read", file, "--length-prefixed"})
	bad(t, run(t, "", "log", "export", "--read", file, "--lines", "--json"), 2, "exclude each other")
	bad(t, run(t, "", onShared(t, "cat", "--from-position", "10", name)...), 1, "trimmed")
	bad(t, run(t, "", onShared(t, "cat", "--from-position", "31", name)...), 2, "the log is at 30")
	bad(t, run(t, "", onShared(t, "cat", "--from-position", "1", "--from", "1", name)...), 2, "cannot be combined")
	bad(t, run(t, "", onShared(t, "trim", "--before-position", "1", "--before", "1", name)...), 2, "cannot be combined")
}
