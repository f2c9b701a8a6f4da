package main_test

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/btrlog/btrlog/objstore"
)

const firstExportedFile = "00000000000000000001.jsonl"

// runIn runs the binary in a directory, which is also the parent of its home directory.
func runIn(t *testing.T, dir string, args ...string) result {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	cmd := command(ctx, args...)
	cmd.Dir = dir
	cmd.Env = append(cmd.Env, "HOME="+filepath.Join(dir, "home"))
	var out, errs strings.Builder
	cmd.Stdout, cmd.Stderr = &out, &errs
	err := cmd.Run()
	return resultOf(cmd, err, out.String(), errs.String())
}

// exportsTo exports a log of the given nodes to a store twice, and expects each record there once.
func exportsTo(t *testing.T, nodes, log, storeURL string) {
	t.Helper()
	good(t, "one\ntwo\n", "log", "append", "--nodes", nodes, log)
	for _, want := range []string{"processed 2 new records", "processed 0 new records"} {
		out := good(t, "", "export", "--nodes", nodes, "--to", storeURL, "--format", "jsonl", log)
		if !strings.HasPrefix(out, want) {
			t.Fatalf("the export printed %q, want %q", out, want)
		}
	}
	store, err := objstore.Open(t.Context(), storeURL)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = store.Close() }() // it was only read
	var keys []string
	for object, err := range objstore.All(t.Context(), store, "") {
		if err != nil {
			t.Fatal(err)
		}
		keys = append(keys, object.Key)
	}
	file := log + "/" + firstExportedFile
	if got, want := strings.Join(keys, " "), file+" "+log+"/_origin"; got != want {
		t.Fatalf("the store has %s, want %s", got, want)
	}
	body, _, err := objstore.ReadAll(t.Context(), store, file, 1<<20)
	if err != nil || strings.Count(string(body), "\n") != 2 || !strings.Contains(string(body), `"text":"two"`) {
		t.Errorf("%s holds %q, error %v; want the two records", file, body, err)
	}
}

func TestExportDestinationAsTyped(t *testing.T) {
	t.Parallel()
	log := newLog(t)
	good(t, "one\n", onShared(t, "append", log)...)
	for _, c := range []struct {
		to       string // DIR stands for the working directory
		existing string // a directory to which release 0.3.0 has exported
		want     string // where the files go
		says     string // the refusal
	}{
		{to: "lake-12:00", want: "lake-12:00"},
		{to: "~/lake", want: "home/lake"},
		{to: "$HOME/lake", want: "home/lake"},
		{to: `"a lake" `, want: "a lake"},
		{to: "file://DIR/lake", want: "lake"},
		{to: "file://localhostDIR/lake", want: "lake"},
		{to: "FILE:DIR/lake", want: "lake"},
		{to: "file://DIR/a%20lake", want: "a lake"},
		{to: "", says: "it is empty"},
		{to: "$LAKE/x", says: "only ~ and $HOME"},
		{to: "file://lake", says: "three slashes"},
		{to: "s3:/bucket/lake", says: "s3://bucket/prefix"},
		{to: "s3//bucket/lake", says: "s3://bucket/lake"},
		{to: "s3:bucket", says: "s3://bucket/prefix"},
		{to: "s3a://bucket/lake", says: "written s3://"},
		{to: "hdfs://host/lake", says: "no backend"},
		{to: "~/lake", existing: "~/lake", says: "holds data, but the value means"},
		{to: "file://lake", existing: "lake", says: "holds data, but the value looks like a URL"},
		{to: "DIR/~/lake", existing: "~/lake", want: "~/lake"},
	} {
		dir := t.TempDir()
		if err := os.MkdirAll(filepath.Join(dir, c.existing), 0o777); err != nil {
			t.Fatal(err)
		}
		before, _ := os.ReadDir(dir)
		to := strings.ReplaceAll(c.to, "DIR", dir)
		res := runIn(t, dir, "export", "--nodes", sharedNodes(t), "--format", "jsonl", "--to", to, log)
		if !strings.Contains(res.err, c.says) || c.says == "" && res.err != "" {
			t.Errorf("--to %q says %q, want %q", to, res.err, c.says)
		}
		if c.want == "" {
			if made, _ := os.ReadDir(dir); res.code != 2 || len(made) > len(before) {
				t.Errorf("--to %q ended with code %d and made %v; want code 2 and nothing", to, res.code, made)
			}
			continue
		}
		if _, err := os.Stat(filepath.Join(dir, c.want, log, firstExportedFile)); err != nil || res.code != 0 {
			t.Errorf("--to %q ended with code %d; want the files in %s: %v", to, res.code, c.want, err)
		}
	}
}
