package main_test

import (
	"context"
	"io"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/btrlog/btrlog/internal/testkit/wait"
)

func TestARestoreTellsOfACopyThatHasMore(t *testing.T) {
	t.Parallel()
	const readCopy, records = "log cat --lines orders --accept-lag --context west", "1\n2\n3\n"
	eastDir := t.TempDir()
	east, west := mustCluster(t, eastDir), mustCluster(t, t.TempDir())
	o := newOperator(t)
	o.do("context set east --nodes " + east.nodes())
	o.do("context set west --nodes " + west.nodes())
	o.do("log create orders --context east")
	mirror := mustStart(t, command(context.Background(), o.command("mirror run --from east --to west")...))

	// Nothing is archived while the writer lives.
	writer := command(t.Context(), o.command("log append orders --context east")...)
	input, err := writer.StdinPipe()
	noError(t, err)
	noError(t, writer.Start())
	_, err = io.WriteString(input, records)
	noError(t, err)
	wait.For(t, "the copy", func() bool { return o.try(readCopy).out == records })

	mirror.end(syscall.SIGKILL)
	east.end(syscall.SIGKILL)
	noError(t, writer.Process.Kill())
	_ = writer.Wait() // it reports the signal
	for _, lost := range []string{"n1", "n2", "n3"} {
		noError(t, os.RemoveAll(filepath.Join(eastDir, lost)))
	}
	east = mustCluster(t, eastDir)
	o.do("context set east --nodes " + east.nodes())

	const restore = "cluster restore --gone n1,n2,n3 --context east --timeout 6s "
	const warning = "its copy in west has more, up to LSN 3"
	hasAll(t, o.try(restore+"--dry-run").err, "add --copies")
	hasAll(t, o.do(restore+"--dry-run --copies west"), warning)
	bad(t, o.try(restore+"--accept-loss --copies north"), 2, "north")
	hasAll(t, o.try(restore+"--accept-loss --copies west").out, "FAILED: it is unchanged", warning)
	hasAll(t, o.try(restore+"--accept-loss").out, "has moved")
	if got := o.do(readCopy + " --accept-lag"); got != records {
		t.Errorf("after the restore, the copy has %q", got)
	}
}
