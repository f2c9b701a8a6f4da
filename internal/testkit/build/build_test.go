package build

import (
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"strings"
	"testing"
	"testing/fstest"
)

func TestEachVariantIsBuiltOnceAndRemoved(t *testing.T) {
	t.Cleanup(Cleanup)
	source := t.TempDir()
	if err := os.CopyFS(source, fstest.MapFS{
		"cmd/btrlog/go.mod":  {Data: []byte("module other\n")},
		"cmd/btrlog/main.go": {Data: []byte("package main\nfunc main() { print(word) }\n")},
		"cmd/btrlog/word.go": {Data: []byte("//go:build word\npackage main\nconst word = \"tagged\"\n")},
	}); err != nil {
		t.Fatal(err)
	}
	if _, err := Binary(Options{Source: source}); err == nil || !strings.Contains(err.Error(), "undefined: word") {
		t.Errorf("a failed build reports %v", err)
	}
	built := Must(t, Options{Source: source, Tags: "word"})
	if again := Must(t, Options{Source: source, Tags: "word"}); again != built {
		t.Errorf("the same build is at %s and at %s", built, again)
	}
	t.Setenv("BTRLOG_BIN", built)
	given, err := Program(Small)
	if err != nil {
		t.Fatal(err)
	}
	if out, err := exec.Command(given).CombinedOutput(); err != nil || string(out) != "tagged" {
		t.Errorf("the program prints %q and ends with %v", out, err)
	}
	Cleanup()
	for _, path := range []string{built, given} {
		if _, err := os.Stat(path); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("after Cleanup, %s gives %v", path, err)
		}
	}
}
