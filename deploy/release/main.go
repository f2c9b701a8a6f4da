// Command release builds everything that a release of BtrLog publishes. "make release" runs it in
// the repository's root, and docs/CONTRIBUTING.md lists the results.
//
// The results depend only on the commit, the flags and the version of Go. No file carries the time,
// the place or the user of the build.
package main

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/btrlog/btrlog/internal/base/release"
	tagsets "github.com/btrlog/btrlog/internal/testkit/build"
)

const sumsFile = "SHA256SUMS"

// build is one run of the command.
type build struct {
	tags   string
	commit string
	time   time.Time         // of the commit
	files  map[string][]byte // the results by name
}

func main() {
	out := flag.String("out", "dist", "`directory` for the results; a previous release in it is replaced")
	arches := flag.String("arch", "amd64,arm64", "comma-separated `list` of architectures")
	tags := flag.String("tags", tagsets.Full, "comma-separated `list` of build tags")
	bindings := flag.String("bindings", "c,rust,python,java", "comma-separated `list` of libbtrlog's packages")
	flag.Parse()
	if err := run(*out, strings.Split(*arches, ","), *tags, *bindings); err != nil {
		fmt.Fprintln(os.Stderr, "release:", err)
		os.Exit(1)
	}
}

func run(out string, arches []string, tags, bindings string) error {
	b := &build{tags: tags, files: map[string][]byte{}}
	if err := b.identify(); err != nil {
		return err
	}
	previous, err := previousRelease(out)
	if err != nil {
		return err
	}
	if err := errors.Join(b.addChart(), b.addBindings(bindings, arches)); err != nil {
		return err
	}
	var programs []*program
	for _, arch := range arches {
		fmt.Printf("compiling for linux/%s; with empty caches it takes minutes\n", arch)
		p, err := b.compile(arch)
		if err == nil {
			err = errors.Join(b.addPackages(p), b.addSBOM(p))
		}
		if err != nil {
			return fmt.Errorf("linux/%s: %w", arch, err)
		}
		b.files[b.name("linux_"+arch+".tar.gz")] = gzipped(b.tar([]entry{
			{"btrlog", 0o755, p.binary}, {"LICENSE", 0o644, p.licence}, {"third-party-notices", 0o644, p.notices},
		}))
		programs = append(programs, p)
	}
	b.addImage(programs)
	return b.write(out, previous)
}

// identify finds the commit.
func (b *build) identify() error {
	head, err := output(exec.Command("git", "log", "-1", "--no-show-signature", "--format=%H %ct"))
	if err != nil {
		return fmt.Errorf("a release needs a git checkout: %w", err)
	}
	commit, seconds, _ := strings.Cut(head, " ")
	unix, err := strconv.ParseInt(seconds, 10, 64)
	if err != nil {
		return fmt.Errorf("git describes the commit as %q", head)
	}
	changes, err := output(exec.Command("git", "status", "--porcelain"))
	b.commit, b.time = commit, time.Unix(unix, 0).UTC()
	if changes != "" && !strings.HasSuffix(release.Version, "-dev") {
		return fmt.Errorf("nobody could reproduce release %s; commit or remove these changes:\n%s",
			release.Version, changes)
	}
	return err
}

// name returns the name of a result.
func (*build) name(suffix string) string { return "btrlog_" + release.Version + "_" + suffix }

// previousRelease lists the files in out. It fails if one of them does not belong to a release,
// because write deletes them.
func previousRelease(out string) (paths []string, err error) {
	entries, err := os.ReadDir(out)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	sums, _ := os.ReadFile(filepath.Join(out, sumsFile)) // without it, every file is foreign
	for _, e := range entries {
		if e.Name() != sumsFile && !bytes.Contains(sums, []byte("  "+e.Name()+"\n")) {
			return nil, fmt.Errorf("%s is not part of a release; move it, or choose another -out",
				filepath.Join(out, e.Name()))
		}
		paths = append(paths, filepath.Join(out, e.Name()))
	}
	return paths, err
}

// write replaces the previous release with the results. The checksums go first. If they went last,
// the next run would take the files of an interrupted one for foreign.
func (b *build) write(out string, previous []string) error {
	for _, path := range previous {
		if err := os.Remove(path); err != nil {
			return err
		}
	}
	var sums []byte
	for _, name := range slices.Sorted(maps.Keys(b.files)) {
		sums = fmt.Appendf(sums, "%x  %s\n", sha256.Sum256(b.files[name]), name)
	}
	err := errors.Join(os.MkdirAll(out, 0o755), os.WriteFile(filepath.Join(out, sumsFile), sums, 0o644))
	for name, content := range b.files {
		err = errors.Join(err, os.WriteFile(filepath.Join(out, name), content, 0o644))
	}
	if err == nil {
		fmt.Printf("%swrote %d files and %s to %s\n", sums, len(b.files), sumsFile, out)
	}
	return err
}

// output runs a command and returns its trimmed output. An error includes the command's messages.
func output(cmd *exec.Cmd) (string, error) {
	var messages bytes.Buffer
	cmd.Stderr = &messages
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("%s: %w\n%s", strings.Join(cmd.Args, " "), err, messages.Bytes())
	}
	return strings.TrimSpace(string(out)), err
}
