// Package jvm installs and runs the peers that are written in Java. Maven downloads a peer's jars
// when a benchmark first needs them. Each peer brings a pom.xml and a client, the class Peer, which
// extends files/Driver.java.
package jvm

import (
	"bytes"
	"context"
	"crypto/sha256"
	"embed"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/btrlog/btrlog/internal/testkit/testport"
	"github.com/btrlog/btrlog/lab/bench/load"
	"github.com/btrlog/btrlog/lab/bench/network"
)

//go:embed files
var shared embed.FS

// Installation is an absolute directory for one peer's jars, classes and configurations.
type Installation string

func (o Installation) path(name ...string) string {
	return filepath.Join(string(o), filepath.Join(name...))
}

// Fetch installs the directory "files" of peer: it downloads what pom.xml names and compiles the
// Java sources. It does nothing if the same files are installed already.
func (o Installation) Fetch(ctx context.Context, peer fs.FS) error {
	for _, tool := range []string{"java", "javac", "mvn"} {
		if _, err := exec.LookPath(tool); err != nil {
			return fmt.Errorf("there is no %s", tool)
		}
	}
	files, err := readFiles(shared, peer)
	if err != nil {
		return err
	}
	stamp := o.path("installed")
	sum := fmt.Appendf(nil, "%x\n", sha256.Sum256(fmt.Appendf(nil, "%q", files)))
	if old, err := os.ReadFile(stamp); bytes.Equal(old, sum) {
		return nil
	} else if err == nil { // jars of another version must not stay on the class path
		if err := errors.Join(os.RemoveAll(o.path("lib")), os.Remove(stamp)); err != nil {
			return err
		}
	}
	if err := os.MkdirAll(string(o), 0o755); err != nil {
		return err
	}
	javac := []string{"javac", "-proc:none", "-encoding", "UTF-8", "-cp", o.path("lib", "*"), "-d", o.path("classes")}
	for _, name := range slices.Sorted(maps.Keys(files)) {
		if err := os.WriteFile(o.path(name), files[name], 0o644); err != nil {
			return err
		}
		if strings.HasSuffix(name, ".java") {
			javac = append(javac, name)
		}
	}
	mvn := []string{"mvn", "-q", "-B", "dependency:copy-dependencies", "-DincludeScope=runtime",
		"-DoutputDirectory=" + o.path("lib")}
	if err := network.Outside(func() error { return Run(ctx, string(o), mvn) }); err != nil {
		return err
	}
	if err := Run(ctx, string(o), javac); err != nil {
		return err
	}
	return os.WriteFile(stamp, sum, 0o644)
}

func readFiles(trees ...fs.FS) (map[string][]byte, error) {
	files := map[string][]byte{}
	for _, tree := range trees {
		entries, err := fs.ReadDir(tree, "files")
		if err != nil {
			return nil, err
		}
		for _, e := range entries {
			if files[e.Name()], err = fs.ReadFile(tree, "files/"+e.Name()); err != nil {
				return nil, err
			}
		}
	}
	return files, nil
}

// Java returns the command line of a JVM. The words are its options, a class and its arguments.
func (o Installation) Java(heap string, words ...string) []string {
	return append([]string{"java", "-Xmx" + heap, "-Dlog4j2.configurationFile=" + o.path("log4j2.xml"),
		"-cp", o.path("classes") + ":" + o.path("lib", "*")}, words...)
}

// Fill copies an installed template into dir and returns the copy's path. The pairs are
// placeholders and their values. The placeholder @DIR@ stands for dir.
func (o Installation) Fill(name, dir string, pairs ...string) (string, error) {
	text, err := os.ReadFile(o.path(name))
	if err != nil {
		return "", err
	}
	path := filepath.Join(dir, name)
	filled := strings.NewReplacer(append(pairs, "@DIR@", dir)...).Replace(string(text))
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return "", err
	}
	return path, os.WriteFile(path, []byte(filled), 0o644)
}

// Run runs a command line in dir to its end. An error includes the output.
func Run(ctx context.Context, dir string, words []string) error {
	cmd := exec.CommandContext(ctx, words[0], words[1:]...)
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w\n%s", strings.Join(words, " "), err, out)
	}
	return nil
}

// Serve starts a command line in dir, and sends its error output to the file "stderr" there.
func Serve(dir string, words []string) (*load.Process, error) {
	f, err := os.Create(filepath.Join(dir, "stderr"))
	if err != nil {
		return nil, err
	}
	defer func() { _ = f.Close() }() // the child writes through its own descriptor
	cmd := exec.Command(words[0], words[1:]...)
	cmd.Stderr = f
	cmd.Dir = dir
	return load.Start(cmd)
}

// Listens waits until a process listens on a TCP port.
func Listens(ctx context.Context, p *load.Process, port int) error {
	return p.Await(ctx, fmt.Sprint("port ", port), func() bool {
		c, err := net.Dial("tcp4", fmt.Sprint("127.0.0.1:", port))
		return err == nil && c.Close() == nil
	})
}

// Cluster is a running peer.
type Cluster struct {
	// Nodes hold the records, and Helpers do not.
	Nodes, Helpers []*load.Process
	// Client is the command line of a client, for Connect.
	Client []string
}

// startTime is the timeout for a cluster's start.
const startTime = 2 * time.Minute

// Start returns the cluster that start fills in, given so many free ports. If start fails, the
// processes that it has added are killed.
func Start(ctx context.Context, ports int, start func(context.Context, *Cluster, []int) error) (*Cluster, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, startTime, fmt.Errorf("not started within %v", startTime))
	defer cancel()
	// The kernel never assigns these ports, so a server's other sockets cannot take them first.
	var free []int
	for len(free) < ports {
		first, release, err := testport.Take()
		if err != nil {
			return nil, err
		}
		defer release()
		for i := range testport.Run {
			free = append(free, first+i)
		}
	}
	c := &Cluster{}
	if err := start(ctx, c, free[:ports]); err != nil {
		c.Stop()
		return nil, err
	}
	return c, nil
}

// Stop kills all processes.
func (c *Cluster) Stop() {
	for _, p := range slices.Concat(c.Nodes, c.Helpers) {
		p.Kill()
	}
}
