package main

import (
	"bufio"
	"bytes"
	"context"
	"crypto/sha256"
	"crypto/x509"
	"debug/elf"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	cdx "github.com/CycloneDX/cyclonedx-go"
)

var cold = flag.Bool("cold", false, "give the second build of TestReproducible an empty build cache")

// patience bounds every command and every wait.
const patience = 15 * time.Minute

// shell runs scripts in one place: a directory or a machine.
type shell struct {
	t      *testing.T
	dir    string
	prefix []string // the command that enters the place
	setup  string   // runs before each script
}

func (s shell) command(ctx context.Context, script string) *exec.Cmd {
	args := append(s.prefix[:len(s.prefix):len(s.prefix)], "bash", "-euo", "pipefail", "-c", s.setup+"\n"+script)
	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	cmd.Dir, cmd.WaitDelay = s.dir, 10*time.Second
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	return cmd
}

// try returns the trimmed output of a script. An error includes the script's messages.
func (s shell) try(script string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	return output(s.command(ctx, script))
}

func (s shell) run(script string) string {
	s.t.Helper()
	out, err := s.try(script)
	if err != nil {
		s.t.Fatalf("%v\n%s", err, out)
	}
	return out
}

// prints checks the whole output of a script.
func (s shell) prints(script, want string) {
	s.t.Helper()
	if got := s.run(script); got != want {
		s.t.Fatalf("%s\nprints %q, want %q", script, got, want)
	}
}

// refuses checks that a script fails for the given reason.
func (s shell) refuses(script, reason string) {
	s.t.Helper()
	if out, err := s.try("exec 2>&1\n" + script); err == nil || !strings.Contains(out, reason) {
		s.t.Fatalf("%s\nshould fail with %q; error %v, output:\n%s", script, reason, err, out)
	}
}

// await repeats a script until it succeeds.
func (s shell) await(script string) {
	s.t.Helper()
	deadline := time.Now().Add(3 * time.Minute)
	for tick := time.Tick(300 * time.Millisecond); ; <-tick {
		out, err := s.try(script)
		if err == nil {
			return
		}
		if time.Now().After(deadline) {
			s.t.Fatalf("waited three minutes for %v\n%s", err, out)
		}
	}
}

// serve runs a script until the test ends, and then sends it a signal. If the test has failed, it
// shows the script's last lines. It leaves out those of a script that had to be killed, because
// the routine of Kubernetes would bury the failure.
func (s shell) serve(name, script string, stop syscall.Signal) *exec.Cmd {
	s.t.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	cmd := s.command(ctx, script)
	var log bytes.Buffer
	cmd.Stdout, cmd.Stderr = &log, &log
	cmd.Cancel = func() error { return cmd.Process.Signal(stop) }
	check(s.t, cmd.Start())
	s.t.Cleanup(func() {
		cancel()
		_ = cmd.Wait() // it reports the signal
		killed := cmd.ProcessState.Sys().(syscall.WaitStatus).Signal() == syscall.SIGKILL
		if s.t.Failed() && !killed {
			s.t.Logf("the last lines of %s:\n%s", name, log.Bytes()[max(0, log.Len()-1500):])
		}
	})
	return cmd
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func read(t *testing.T, path ...string) []byte {
	t.Helper()
	content, err := os.ReadFile(filepath.Join(path...))
	check(t, err)
	return content
}

// block returns the first code block in a language under a heading of a page.
func block(t *testing.T, page, heading, language string) string {
	t.Helper()
	_, section, _ := strings.Cut(string(read(t, "../..", page)), "# "+heading+"\n")
	section, _, _ = strings.Cut(section, "\n##")
	m := regexp.MustCompile("(?s)```" + language + "\n(.*?)```").FindStringSubmatch(section)
	if m == nil {
		t.Fatalf("%s has no %s block under %q", page, language, heading)
	}
	return m[1]
}

// checkout copies the working tree into a new repository. All copies have the same commit.
func checkout(t *testing.T, setup string) shell {
	t.Helper()
	s := shell{t: t, dir: t.TempDir(), setup: setup + `
		export GIT_CONFIG_GLOBAL=/dev/null GIT_{AUTHOR,COMMITTER}_{NAME=test,EMAIL=test@example.com}
		unset MAKEFLAGS
		commit() { GIT_AUTHOR_DATE="$1" GIT_COMMITTER_DATE="$1" git commit -q --allow-empty -m test; }`}
	source, err := filepath.Abs("../..")
	check(t, err)
	s.run(fmt.Sprintf(`tar -C %q -c --exclude=./{.git,.cache,bin,dist} . | tar -x -m --no-same-{owner,permissions}
		git init -q; git add -A; commit 2026-01-01T00:00:00Z`, source))
	return s
}

const makeRelease = "make release RELEASE='-arch " + runtime.GOARCH +
	" -bindings= -tags $(TAGS_ONLY_KAFKA)'"

// load appends the numbers from 1 to a new log until stop is called. stop checks that no append
// failed, and that the log holds every number once. advance waits for more records to commit.
func load(admin shell) (advance, stop func()) {
	t := admin.t
	t.Helper()
	admin.run("btrlog log create load")
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	t.Cleanup(cancel)
	cmd := admin.command(ctx, "exec btrlog log append --timeout 2m load")
	var said bytes.Buffer
	cmd.Stdout, cmd.Stderr = &said, &said
	in, err := cmd.StdinPipe()
	check(t, err)
	check(t, cmd.Start())
	done, count := make(chan struct{}), make(chan int, 1)
	go feed(ctx, in, done, count)
	const records = "btrlog log cat --lines --timeout 2m load"
	advance = func() {
		t.Helper()
		admin.await(fmt.Sprintf(`[ "$(%s | wc -l)" -gt $((%s + 100)) ]`, records, admin.run(records+" | wc -l")))
	}
	return advance, func() {
		t.Helper()
		close(done)
		n := <-count
		if err := cmd.Wait(); err != nil {
			t.Fatalf("the writer failed: %v\n%s", err, &said)
		}
		admin.run(fmt.Sprintf("%s | cmp - <(seq %d)", records, n))
		t.Logf("%d appends, 0 failed: %s", n, bytes.TrimSpace(said.Bytes()))
	}
}

// feed writes about 500 numbered lines a second until done is closed, and reports how many.
func feed(ctx context.Context, in io.WriteCloser, done <-chan struct{}, count chan<- int) {
	defer in.Close()
	w, tick := bufio.NewWriter(in), time.Tick(10*time.Millisecond)
	for n := 0; ctx.Err() == nil; {
		select {
		case <-done:
			count <- n
			return
		case <-tick:
			for range 5 {
				n++
				fmt.Fprintln(w, n)
			}
			_ = w.Flush() // the writer's exit code reports a failure
		}
	}
	count <- 0
}

func TestReproducible(t *testing.T) {
	other := "umask 077; export TZ=Asia/Kathmandu GOAMD64=v3"
	if *cold {
		other += " GOCACHE=" + t.TempDir()
	}
	first, second := checkout(t, "umask 022; export TZ=UTC"), checkout(t, other)
	first.run(makeRelease)
	second.run(makeRelease)
	sums := first.run("cat dist/SHA256SUMS")
	second.prints("cat dist/SHA256SUMS", sums)
	first.prints("cd dist; sha256sum --check --quiet SHA256SUMS; wc -l <SHA256SUMS; ls | wc -l", "6\n7")

	first.run("mkdir .cache/unpacked; tar -C .cache/unpacked -xf dist/*.tar.gz")
	checkProgram(first, ".cache/unpacked")

	first.refuses("touch dist/notes; "+makeRelease, "dist/notes is not part of a release")
	first.prints("cat dist/SHA256SUMS", sums)
	first.refuses("rm dist/notes; sed -i 's/^version: /&9/' deploy/helm/btrlog/Chart.yaml; "+makeRelease,
		"set version and appVersion")
	first.refuses(`sed -i 's/^const Version = .*/const Version = "9.0.0"/' internal/base/release/release.go; `+
		makeRelease,
		"nobody could reproduce")
}

// checkProgram compares an unpacked binary with its bill of materials and its notices.
func checkProgram(s shell, dir string) {
	t := s.t
	binary := read(t, s.dir, dir, "btrlog")
	file, err := elf.NewFile(bytes.NewReader(binary))
	check(t, err)
	if file.Section(".interp") != nil {
		t.Error("the binary is not static")
	}
	var bom cdx.BOM
	check(t, cdx.NewBOMDecoder(strings.NewReader(s.run("cat dist/*.cdx.json")), cdx.BOMFileFormatJSON).Decode(&bom))
	if got := (*bom.Metadata.Component.Hashes)[0].Value; got != fmt.Sprintf("%x", sha256.Sum256(binary)) {
		t.Errorf("the bill of materials describes another binary: %s", got)
	}
	var listed []string
	for _, c := range (*bom.Components)[1:] { // after the standard library
		listed = append(listed, c.Name+" "+c.Version)
		s.run(fmt.Sprintf("grep -q '^== %s: ' %s/third-party-notices", c.Name, dir))
	}
	s.prints("go version -m "+dir+`/btrlog | awk '$1 == "dep" && $2 !~ /btrlog/ { print $2, $3 }'`,
		strings.Join(listed, "\n"))
}

func TestRootCertificates(t *testing.T) {
	roots := publicRoots()
	if n := bytes.Count(roots, []byte("BEGIN")); n < 50 || !x509.NewCertPool().AppendCertsFromPEM(roots) {
		t.Errorf("the image has %d root certificates, or Go cannot read them", n)
	}
}
