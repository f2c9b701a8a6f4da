package test

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/streams/export"
	"github.com/btrlog/btrlog/integrations/streams/files"
	"github.com/btrlog/btrlog/integrations/streams/filter"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
)

// filtered exports the log to a directory, and returns all records that are there.
func filtered(t *testing.T, client *btrlog.Client, dir string, wasm []byte) (string, error) {
	f := must(filter.Compile(t.Context(), wasm, filter.Limits{MemoryBytes: 32 << 20, Time: 2 * time.Second}))(t)
	err := export.Run(t.Context(), client, "log", f.Before(files.New(files.InDirectory(dir), files.JSONLines)),
		export.Options{})
	cluster.Must(t, f.Close(t.Context()))
	return strings.Join(textsIn(t, dir), ","), err
}

// The manual's test runs the example in Go.
func TestDroppedRecordsMayBeTrimmed(t *testing.T) {
	t.Parallel()
	client := cluster.New(t, cluster.Three...).Client()
	dir := t.TempDir()
	wasm := must(os.ReadFile(*rustFilter))(t)
	large := strings.Repeat("x", 8<<10)
	for i, round := range [][3]string{{"#", "#", ""}, {"a1", "#", "a*"}, {"#", "#", "a*"},
		{"", large, "a*,," + large}} {
		add(t, client, "log", round[:2]...)
		equal(t, must(filtered(t, client, dir, wasm))(t), round[2])
		cluster.Must(t, client.Trim(t.Context(), "log", btrlog.LSN(2*i+3)))
	}
	equal(t, len(must(filepath.Glob(dir+"/_next*"))(t)), 1)
}

// module assembles a filter that passes its records on, but first runs some code at LSN 3. Function
// 0 is WASI's fd_prestat_get, 1 is environ_sizes_get, and 3 the filter.
func module(code string) []byte {
	sized := func(s string) string { return string([]byte{byte(len(s))}) + s }
	wasi := func(name string) string { return sized("wasi_snapshot_preview1") + sized(name) + "\x00\x02" }
	return []byte("\x00asm\x01\x00\x00\x00" +
		"\x01" + sized("\x03\x60\x01\x7f\x01\x7f\x60\x03\x7e\x7e\x7f\x01\x7e\x60\x02\x7f\x7f\x01\x7f") +
		"\x02" + sized("\x02"+wasi("fd_prestat_get")+wasi("environ_sizes_get")) +
		"\x03" + sized("\x02\x00\x01") + "\x04" + sized("\x01\x70\x00\x00") + "\x05" + sized("\x01\x00\x01") +
		"\x07" + sized("\x03"+sized("memory")+"\x02\x00"+sized("buffer")+"\x00\x02"+sized("filter")+"\x00\x03") +
		"\x0a" + sized("\x02"+sized("\x00\x41\x00\x0b")+
		sized("\x00\x20\x00\x42\x03\x51\x04\x40"+code+"\x0b\x20\x02\xad\x0b")))
}

func TestAFailingFilterSkipsNothing(t *testing.T) {
	t.Parallel()
	client := cluster.New(t, cluster.Three...).Client()
	add(t, client, "log", "a", "b", "c", "d")
	const trapIf, refused = "\x04\x40\x00\x0b", "\x41\x7f\x46"
	for name, c := range map[string][2]string{
		"loops":                {"\x03\x40\x0c\x00\x0b", "ran out of time"},
		"traps":                {"\x00", "unreachable"},
		"recurses":             {"\x20\x00\x20\x01\x20\x02\x10\x03\x1a", "its limits are"},
		"takes 64 MiB":         {"\x41\x80\x08\x40\x00" + refused + trapIf, "32 MiB of memory"},
		"grows a table":        {"\xd0\x70\x41\x80\x80\x80\x01\xfc\x0f\x00" + refused + trapIf, "unreachable"},
		"returns an error":     {"\x42\x79\x0f", "the error -7"},
		"points outside":       {"\x42\x80\x80\x20\x0f", "outside its memory"},
		"finds no directory":   {"\x41\x03\x41\x10\x10\x00" + trapIf, "unreachable"},
		"finds no environment": {"\x41\x10\x41\x20\x10\x01\x1a\x41\x10\x28\x02\x00\x45" + trapIf, "unreachable"},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			got, err := filtered(t, client, dir, module(c[0]))
			fails(t, err, nil, "fails on LSN 3", c[1])
			equal(t, got, "a,b")
			equal(t, must(filtered(t, client, dir, module("")))(t), "a,b,c,d")
		})
	}
	for whole, n := module(""), 0; n < len(whole); n++ {
		_, err := filter.Compile(t.Context(), slices.Clone(whole[:n]), filter.Limits{})
		fails(t, err, nil, "unusable")
	}
}
