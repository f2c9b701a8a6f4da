package main_test

import (
	"context"
	"encoding/json"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// The archive commands work on several logs at once, up to a limit. They print in order, and do not
// wait for the last log.
func TestArchiveCommandsRunInParallel(t *testing.T) {
	t.Parallel()
	s := newStoreServer(t)
	node, _ := nodeProcess(t, "n", filepath.Join(t.TempDir(), "n"), s.url)
	names := []string{"log-a", "log-b", "log-c", "log-d", "log-e", "log-f"}
	var last struct{ ID string }
	for _, name := range names {
		created := good(t, "", "log", "create", "--store", s.url, "--json", "--n", "1", "--segment", "64KiB", name)
		if err := json.Unmarshal([]byte(created), &last); err != nil {
			t.Fatal(err)
		}
		good(t, strings.Repeat(strings.Repeat("x", 999)+"\n", 80), "log", "append", "--store", s.url, name)
	}
	for _, name := range names {
		wait.For(t, "a segment in the archive", func() bool {
			return archivedOf(t, run(t, "", "archive", "ls", "--json", "--store", s.url, name), 0).beginsWith(1)
		})
	}
	node.end(syscall.SIGTERM) // from here on, only the commands list the archive

	ofLog := regexp.MustCompile(`arch/[0-9a-f]+/$`)
	for args, want := range map[string]int{"ls": 6, "verify": 6, "verify --deep": 4, "gc": 6, "gc --yes": 6} {
		full, release := context.WithTimeout(t.Context(), time.Minute)
		var mu sync.Mutex
		now, peak := 0, 0
		hold := func(prefix string) { // holds each log's listing until enough of them have arrived
			if !ofLog.MatchString(prefix) {
				return
			}
			mu.Lock()
			now++
			if peak = max(peak, now); now == want {
				release()
			}
			mu.Unlock()
			<-full.Done()
			mu.Lock()
			now--
			mu.Unlock()
		}
		s.onList.Store(&hold)
		out := good(t, "", strings.Fields("archive "+args+" --timeout 2m --store "+s.url)...)
		release()
		mu.Lock()
		if peak != want {
			t.Errorf("%s listed %d logs at once, want %d", args, peak, want)
		}
		mu.Unlock()
		got := regexp.MustCompile(`log-.`).FindAllString(out, -1)
		if !strings.HasPrefix(args, "gc") && !slices.Equal(got, names) {
			t.Errorf("%s printed %q", args, out)
		}
	}

	for _, name := range []string{"ls", "verify"} {
		printed, release := context.WithCancel(t.Context())
		hold := func(prefix string) {
			if strings.HasSuffix(prefix, last.ID+"/") {
				<-printed.Done()
			}
		}
		s.onList.Store(&hold)
		p := mustStart(t, command(t.Context(), "archive", name, "--timeout", "2m", "--store", s.url))
		_, err := p.firstLine()
		release()
		if res := p.wait(); err != nil || res.code != 0 {
			t.Errorf("%s while the last log is held: %v, %+v", name, err, res)
		}
	}
}
