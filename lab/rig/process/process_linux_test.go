package process

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/btrlog/btrlog/internal/testkit/build"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

func TestMain(m *testing.M) {
	if os.Getenv("PROCESS_TEST_PARENT") != "" {
		p, err := Start(exec.Command("sleep", "600"))
		if err != nil {
			panic(err)
		}
		fmt.Println(p.Pid)
		panic(p.Wait())
	}
	if file := os.Getenv("PROCESS_TEST_LOCK"); file != "" {
		keepLocking(file)
	}
	defer build.Cleanup()
	m.Run()
}

// keepLocking holds a lock for half of the time.
func keepLocking(file string) {
	f, err := os.Create(file)
	fmt.Println("started")
	for err == nil {
		for _, how := range []int{syscall.LOCK_EX, syscall.LOCK_UN} {
			err = errors.Join(err, syscall.Flock(int(f.Fd()), how))
			<-time.After(time.Millisecond)
		}
	}
	panic(err)
}

func shell(script string) *exec.Cmd { return exec.Command("sh", "-c", script) }

func TestOutputAndExitCodeAreKept(t *testing.T) {
	const script = "echo a; echo b >&2; echo c; exit 3"
	apart := MustStart(t, shell(script))
	merged := Options{Merge: true}.MustStart(t, shell(script))
	if apart.Wait() == nil || apart.ExitCode() != 3 || apart.Stdout() != "a\nc\n" || apart.Stderr() != "b\n" {
		t.Errorf("code %d, stdout %q, stderr %q", apart.ExitCode(), apart.Stdout(), apart.Stderr())
	}
	if merged.Wait() == nil || merged.Output() != "a\nb\nc\n" {
		t.Errorf("the merged output is %q", merged.Output())
	}
}

func TestAPipeCanBeReadAfterTheExit(t *testing.T) {
	p := Options{Pipes: true}.MustStart(t, shell("read word; echo $word $word"))
	_, err := io.WriteString(p.In, "hello\n")
	check(t, errors.Join(err, p.Wait()))
	if got, err := io.ReadAll(p.Out); err != nil || string(got) != "hello hello\n" {
		t.Errorf("the answer is %q, %v", got, err)
	}
}

func TestNoThreadRunsAfterPause(t *testing.T) {
	cmd := exec.Command(os.Args[0])
	cmd.Env = Environ("PROCESS_TEST_PARENT=1") // a Go program, which has several threads
	p := MustStart(t, cmd)
	wait.For(t, "its start", func() bool { return p.Stdout() != "" })
	for range 200 {
		p.Pause()
		threads, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/stat", p.Pid))
		check(t, err)
		if len(threads) < 2 || slices.ContainsFunc(threads, mayRun) {
			t.Fatalf("some of the threads %v still run; want several, all stopped", threads)
		}
		p.Resume()
	}
}

func TestAPausedProcessHoldsNoLockOfTheStore(t *testing.T) {
	file := filepath.Join(t.TempDir(), ".locks", "00")
	check(t, os.Mkdir(filepath.Dir(file), 0o700))
	cmd := exec.Command(os.Args[0])
	cmd.Env = Environ("PROCESS_TEST_LOCK=" + file)
	p := MustStart(t, cmd)
	wait.For(t, "its start", func() bool { return p.Stdout() != "" })
	for range 20 {
		p.Pause()
		lock, err := os.Open(file)
		check(t, err)
		fd := int(lock.Fd())
		check(t, errors.Join(syscall.Flock(fd, syscall.LOCK_EX|syscall.LOCK_NB), syscall.Flock(fd, syscall.LOCK_UN)))
		check(t, lock.Close())
		p.Resume()
		<-time.After(time.Millisecond)
	}
}

func TestAStuckProcessIsKilled(t *testing.T) {
	p := MustStart(t, exec.Command("sleep", "600"))
	if err := p.WaitWithin(time.Millisecond); !errors.Is(err, ErrStuck) || !p.Exited() {
		t.Errorf("the wait ends with %v; exited: %v", err, p.Exited())
	}
}

func TestAChildDiesWithItsParent(t *testing.T) {
	cmd := exec.Command(os.Args[0])
	cmd.Env = Environ("PROCESS_TEST_PARENT=1")
	parent := MustStart(t, cmd)
	child, err := parent.FirstLine(t.Context())
	check(t, err)
	parent.Kill()
	wait.For(t, "the child to die", func() bool {
		stat, err := os.ReadFile("/proc/" + child + "/stat")
		return err != nil || strings.Contains(string(stat), ") Z ")
	})
}

func TestNodesKeepTheirAddressesAndReportTheirFailures(t *testing.T) {
	t.Setenv("BTRLOG_NODE_SHARDS", "a setting of the user")
	g := &Group{Program: build.Must(t, build.Options{Tags: build.Small}), Dir: t.TempDir(),
		Flags: []string{"--segment-file", "20MiB"},
		Configure: func(i int, n *Node) {
			if i == 1 {
				n.Wrapper = []string{"env"}
				n.Flags = append(n.Flags, "--json")
			}
		}}
	g.MustStart(t, 2)
	first := g.Nodes[0]
	second := g.Nodes[1]
	first.Pause()
	check(t, first.Restart(t.Context()))
	check(t, second.Wipe())
	if _, err := os.Stat(second.Dir); !errors.Is(err, fs.ErrNotExist) || len(g.Running()) != 1 {
		t.Errorf("after the wipe, %d nodes run, and the directory gives %v", len(g.Running()), err)
	}
	second.MustStart(t)
	if want := []string{first.Listen, second.Listen}; !slices.Equal(g.Addresses(), want) {
		t.Errorf("the addresses are %v, want %v", g.Addresses(), want)
	}
	check(t, g.Stop())
	first.Flags = []string{"--no-such-flag"}
	if err := first.Start(t.Context()); err == nil || !strings.Contains(err.Error(), "unknown flag") {
		t.Errorf("a node that cannot start gives %v", err)
	}
}

func TestTheTailOfACrashHasItsCause(t *testing.T) {
	p := MustStart(t, exec.Command("sh", "-c", "seq 5000; echo 'fatal error: the cause'; seq 5000"))
	if err := p.Wait(); err != nil || !strings.Contains(p.Tail(), "5000\nfatal error: the cause") {
		t.Errorf("the error is %v, and the tail:\n%s", err, p.Tail())
	}
}
