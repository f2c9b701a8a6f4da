// Package bookkeeper runs Apache BookKeeper for the benchmarks. ZooKeeper and three bookies each
// run as a process. Ledgers have an ensemble of 3, a write quorum of 3 and an acknowledgement
// quorum of 2. The client is a Java program that appends asynchronously.
package bookkeeper

import (
	"context"
	"embed"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/btrlog/btrlog/bench/load"
	"github.com/btrlog/btrlog/bench/network"
)

// embedded holds the configurations and the source of the client.
//
//go:embed files
var embedded embed.FS

// Installation is an absolute directory for the jars and the compiled client.
type Installation string

// Cluster is a running BookKeeper.
type Cluster struct {
	ZooKeeper *load.Process
	Bookies   []*load.Process
	// Client is the command line of a client.
	Client []string
}

// Stop kills all processes.
func (c *Cluster) Stop() {
	for _, p := range append(c.Bookies, c.ZooKeeper) {
		if p != nil {
			p.Kill()
		}
	}
}

// java starts a server and sends its error output to a file in dir.
func (o Installation) java(dir, heap string, words ...string) (*load.Process, error) {
	f, err := os.Create(filepath.Join(dir, "stderr"))
	if err != nil {
		return nil, err
	}
	defer f.Close()
	cmd := exec.Command("java", o.javaArgs(heap, words...)...)
	cmd.Stderr, cmd.Dir = f, dir
	return load.Start(cmd)
}

// Fetch downloads the jars and compiles the client, unless that was done before.
func (o Installation) Fetch(ctx context.Context) error {
	for _, tool := range []string{"java", "javac", "mvn"} {
		if _, err := exec.LookPath(tool); err != nil {
			return fmt.Errorf("there is no %s", tool)
		}
	}
	dir := string(o)
	if _, err := os.Stat(filepath.Join(dir, "classes", "Peer.class")); err == nil {
		return nil
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	files, err := embedded.ReadDir("files")
	if err != nil {
		return err
	}
	for _, f := range files {
		text, err := embedded.ReadFile("files/" + f.Name())
		if err != nil {
			return err
		}
		if err := os.WriteFile(filepath.Join(dir, f.Name()), text, 0o644); err != nil {
			return err
		}
	}
	for _, words := range [][]string{
		{"mvn", "-q", "-B", "dependency:copy-dependencies",
			"-DincludeScope=runtime", "-DoutputDirectory=" + filepath.Join(dir, "lib")},
		{"javac", "-cp", filepath.Join(dir, "lib", "*"), "-d", filepath.Join(dir, "classes"), "Peer.java"},
	} {
		cmd := exec.CommandContext(ctx, words[0], words[1:]...)
		cmd.Dir = dir
		if err := network.Outside(func() error {
			out, err := cmd.CombinedOutput()
			if err != nil {
				return fmt.Errorf("%s: %w\n%s", strings.Join(words, " "), err, out)
			}
			return nil
		}); err != nil {
			return err
		}
	}
	return nil
}

func (o Installation) javaArgs(heap string, words ...string) []string {
	return append([]string{"-Xmx" + heap, "-Dlog4j2.configurationFile=" + filepath.Join(string(o), "log4j2.xml"),
		"-cp", filepath.Join(string(o), "classes") + ":" + filepath.Join(string(o), "lib", "*")}, words...)
}

// bookieTime is the startup timeout for ZooKeeper and the bookies.
const bookieTime = 2 * time.Minute

// Start starts a cluster in dir. The setup argument is "default", "tuned" or "busy". The caller
// removes dir.
func (o Installation) Start(ctx context.Context, dir, setup string) (_ *Cluster, err error) {
	ctx, cancel := context.WithTimeoutCause(ctx, bookieTime, errors.New("BookKeeper did not start in time"))
	defer cancel()
	r := &Cluster{}
	defer func() {
		if err != nil {
			r.Stop()
		}
	}()
	ports := make([]int, 4)
	for i := range ports {
		var err error
		if ports[i], err = network.FreePort(); err != nil {
			return nil, err
		}
	}
	zookeeper, err := o.fill("zoo.cfg", dir, dir, 0, ports[3])
	if err != nil {
		return nil, err
	}
	r.ZooKeeper, err = o.java(dir, "256m", "org.apache.zookeeper.server.ZooKeeperServerMain", zookeeper)
	if err != nil {
		return nil, err
	}
	if err := listens(ctx, r.ZooKeeper, ports[3]); err != nil {
		return nil, err
	}
	for i, port := range ports[:3] {
		sub := filepath.Join(dir, fmt.Sprintf("b%d", i))
		for _, d := range []string{"journal", "journal0", "journal1", "ledgers"} {
			if err := os.MkdirAll(filepath.Join(sub, d), 0o755); err != nil {
				return nil, err
			}
		}
		conf, err := o.fill(setup+".conf", sub, sub, port, ports[3])
		if err != nil {
			return nil, err
		}
		if i == 0 {
			init := exec.CommandContext(ctx, "java",
				o.javaArgs("256m", "org.apache.bookkeeper.bookie.BookieShell", "-conf", conf, "initnewcluster")...)
			if out, err := init.CombinedOutput(); err != nil {
				return nil, fmt.Errorf("initnewcluster: %w\n%s", err, out)
			}
		}
		bookie, err := o.java(sub, "1g", "org.apache.bookkeeper.server.Main", "--conf", conf)
		if err != nil {
			return nil, err
		}
		r.Bookies = append(r.Bookies, bookie)
	}
	for i, port := range ports[:3] {
		if err := listens(ctx, r.Bookies[i], port); err != nil {
			return nil, err
		}
	}
	r.Client = append([]string{"java"}, o.javaArgs("512m", "Peer",
		fmt.Sprintf("zk+hierarchical://127.0.0.1:%d/ledgers", ports[3]), strconv.FormatBool(setup == "busy"))...)
	return r, nil
}

// fill writes a configuration file from a template, filling in the directory and ports.
func (o Installation) fill(name, into, dir string, port, zookeeper int) (string, error) {
	text, err := embedded.ReadFile("files/" + name)
	if err != nil {
		return "", err
	}
	path := filepath.Join(into, name)
	return path, os.WriteFile(path,
		[]byte(strings.NewReplacer("@DIR@", dir, "@PORT@", strconv.Itoa(port),
			"@ZOOKEEPER@", strconv.Itoa(zookeeper)).Replace(string(text))), 0o644)
}

// listens waits until a process listens on a port.
func listens(ctx context.Context, p *load.Process, port int) error {
	return p.Await(ctx, fmt.Sprint("port ", port), func() bool {
		c, err := net.Dial("tcp4", fmt.Sprint("127.0.0.1:", port))
		return err == nil && c.Close() == nil
	})
}
