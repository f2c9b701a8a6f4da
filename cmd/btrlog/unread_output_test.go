package main_test

import (
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/lab/rig/process"
)

// fullPipe returns the write end of a pipe that is full, and that nobody reads.
func fullPipe(t *testing.T) *os.File {
	t.Helper()
	var ends [2]int
	if err := syscall.Pipe2(ends[:], syscall.O_CLOEXEC|syscall.O_NONBLOCK); err != nil {
		t.Fatal(err)
	}
	for err := error(nil); err == nil; {
		_, err = syscall.Write(ends[1], make([]byte, 4096))
	}
	if err := syscall.SetNonblock(ends[1], false); err != nil {
		t.Fatal(err)
	}

	pipe := os.NewFile(uintptr(ends[1]), "full pipe")
	t.Cleanup(func() {
		_ = pipe.Close()
		_ = syscall.Close(ends[0])
	})
	return pipe
}

func TestANodeServesAndStopsWhileNobodyReadsItsMessages(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	n := &process.Node{Program: program, ID: "n1", Dir: filepath.Join(dir, "n1"), Store: "file://" + dir + "/store",
		Flags:   []string{"--verbose", "--segment-file=20MiB", "--buffered"},
		Prepare: func(cmd *exec.Cmd) { cmd.Stderr = fullPipe(t) }}
	n.MustStart(t)

	client := &http.Client{Timeout: wait.Patience}
	resp, err := client.Get("http://" + n.Address + "/metrics")
	if err != nil {
		t.Fatal(err)
	}
	metrics, err := io.ReadAll(resp.Body)
	_ = resp.Body.Close()
	if err != nil || !strings.Contains(string(metrics), "\nbtrlog_node_dropped_messages_total 0\n") {
		t.Errorf("the metrics do not say that all messages are still kept: %v", err)
	}

	n.Signal(syscall.SIGTERM)
	if err := n.Wait(); err != nil {
		t.Errorf("after SIGTERM: %v", err)
	}
}
