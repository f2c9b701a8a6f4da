// Package rig finds the programs that "make programs" builds, and talks to the drivers among them.
//
// Each language has a driver that holds one client, one writer and one reader. It reads a command
// from each line, such as "append SIZE MILLISECONDS" or "writer LOG OPTION VALUE"; driver.c shows
// all. It prints the results, and then "=ok" or the fields of an error. Byte i of a record is i mod
// 251, and a record that differs is printed with the size −1.
package rig

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"time"

	"github.com/btrlog/btrlog/internal/testkit/build"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/lab/rig/process"
)

// Source returns a path within the directory of the bindings.
func Source(path string) string {
	root, err := build.Root()
	if err != nil {
		panic(err)
	}
	return filepath.Join(root, "bindings", path)
}

// Built returns a path within the Makefile's OUT.
func Built(path string) string { return Source("../.cache/bindings/" + path) }

// Library returns the path of a file that "make install" copies to lib.
func Library(name string) string {
	return Built(map[string]string{"amd64": "x86_64", "arm64": "aarch64"}[runtime.GOARCH] + "/tree/lib/" + name)
}

// Command returns a command for one of the programs. Sanitizers keep little freed memory in it, so
// that growth shows.
func Command(program string, args ...string) *exec.Cmd {
	cmd := exec.Command(Built("programs/"+program), args...)
	if strings.HasSuffix(program, ".py") {
		cmd = exec.Command("python3", append([]string{"-W", "error"}, cmd.Args...)...)
	}
	cmd.Env = process.Environ("ASAN_OPTIONS=quarantine_size_mb=1")
	return cmd
}

// Java returns a command for a JVM that finds the jar and the programs. The language "java" has the
// newest JDK, and "java17" and "java21" have those versions.
func Java(language string, args ...string) *exec.Cmd {
	path := Built("programs") + ":" + Built("programs/btrlog.jar")
	return Command(strings.Replace(language, "java", "jdk", 1)+"/bin/java",
		append([]string{"--enable-native-access=ALL-UNNAMED", "-cp", path}, args...)...)
}

// Driver is the process of one language.
type Driver struct{ *process.Process }

// Start starts the driver of a language. The suffix "-async" selects its other interface.
func Start(language string) (Driver, error) {
	words := strings.Split(language, "-")
	cmd := Command("driver-" + words[0])
	switch {
	case words[0] == "python":
		cmd = Command("driver.py")
	case strings.HasPrefix(words[0], "java"):
		cmd = Java(words[0], "Driver")
	}
	cmd.Args = append(cmd.Args, words[1:]...)
	p, err := process.Options{Pipes: true}.Start(cmd)
	return Driver{p}, err
}

// Failure is the error that a driver has printed.
type Failure struct {
	Kind                       string // in lower case and one word
	Unknown, Retryable, Denied bool
	RetryAfter                 time.Duration
	From, To, Epoch            int64
	Op, Log, Missing, Message  string
}

// Error returns the message.
func (f *Failure) Error() string { return f.Message }

// Do runs a command, and returns the words of its results with one space between them.
func (d Driver) Do(command string) (string, error) {
	defer time.AfterFunc(wait.Patience, d.Kill).Stop()
	_, err := fmt.Fprintln(d.In, command)
	var words []string
	for err == nil {
		var line string
		line, err = d.Out.ReadString('\n')
		if status, last := strings.CutPrefix(line, "="); last {
			return strings.Join(words, " "), parse(strings.TrimSpace(status))
		}
		words = append(words, strings.Fields(line)...)
	}
	return "", fmt.Errorf("the driver has ended: %w\n%s", err, d.Tail())
}

func parse(status string) error {
	if status == "ok" {
		return nil
	}
	f := strings.SplitN(status, "|", 12)
	flag := func(i int) bool { return f[i] == "1" || f[i] == "true" }
	n := Numbers(strings.Join(f[4:8], " "))
	return &Failure{strings.ToLower(strings.ReplaceAll(f[0], "_", "")), flag(1), flag(2), flag(3), time.Duration(n[0]),
		n[1], n[2], n[3], f[8], f[9], f[10], f[11]}
}

// Numbers returns the words of a text that are numbers.
func Numbers(text string) (numbers []int64) {
	for word := range strings.FieldsSeq(text) {
		if n, err := strconv.ParseInt(word, 10, 64); err == nil {
			numbers = append(numbers, n)
		}
	}
	return numbers
}
