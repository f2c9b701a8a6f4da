package mount_test

import (
	"encoding/gob"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"testing"

	"github.com/btrlog/btrlog/integrations/mount"
	"github.com/btrlog/btrlog/internal/testkit/violation"
	"github.com/btrlog/btrlog/lab/rig/process"
)

const (
	crowdSize   = 5
	sharedFiles = 2
)

// usualMix has the weight of each call.
var usualMix = []struct {
	verb   verb
	weight int
}{
	{verbRead, 30}, {verbReadMapped, 15}, {verbStat, 4}, {verbWrite, 20}, {verbWriteMapped, 15}, {verbAppend, 4},
	{verbWriteSynced, 1}, {verbFsync, 1}, {verbMsync, 1}, {verbSyncNames, 1},
	{verbTruncate, 1}, {verbRename, 1}, {verbReopen, 1}, {verbEvict, 2},
}

// randomMix returns calls to draw from. It lacks some kinds, because they keep others from meeting:
// a process that syncs, for one, does nothing else during an outage.
func randomMix(r *rand.Rand) []verb {
	mix := []verb{verbRead}
	for _, kind := range usualMix {
		for range kind.weight * r.IntN(3) {
			mix = append(mix, kind.verb)
		}
	}
	return mix
}

func randomCall(r *rand.Rand, mix []verb) call {
	c := call{Verb: mix[r.IntN(len(mix))], File: r.IntN(sharedFiles)}
	c.Cells.First = r.IntN(usualCells >> r.IntN(4)) // The start of a file is busier.
	c.Cells.Count = min(1+r.IntN(1<<r.IntN(8)), usualCells-c.Cells.First)
	if c.Verb == verbAppend {
		c.Cells = span{Count: 1 + r.IntN(maxAppend)}
	}
	return c
}

// member is the test's end of a worker.
type member struct {
	*process.Process
	calls    *gob.Encoder
	outcomes *gob.Decoder
}

func startMember(dir string) (*member, error) {
	cmd := exec.Command("/proc/self/exe")
	cmd.Env = append(os.Environ(), envWorker+"="+dir)
	p, err := process.Options{Pipes: true}.Start(cmd)
	if err != nil {
		return nil, err
	}
	return &member{Process: p, calls: gob.NewEncoder(p.In), outcomes: gob.NewDecoder(p.Out)}, nil
}

// mustStartMember starts a worker for the rest of the test.
func mustStartMember(t *testing.T, dir string) *member {
	m, err := startMember(dir)
	check(t, err)
	t.Cleanup(func() { m.Signal(syscall.SIGKILL) }) // It may wait for its mount, which ends later.
	return m
}

// ask returns an error if the worker has died.
func (m *member) ask(c call) (out outcome, err error) {
	if err = m.calls.Encode(c); err == nil {
		err = m.outcomes.Decode(&out)
	}
	return out, err
}

// run returns the error of the call too.
func (m *member) run(c call) error {
	out, err := m.ask(c)
	if out.Errno != 0 {
		return fmt.Errorf("%s: %w", c.Verb, out.Errno)
	}
	return err
}

// awaitBlocked returns when the worker waits in one of the system calls.
func (m *member) awaitBlocked(t *testing.T, systemCalls ...int) {
	await(t, "the worker to wait", func() bool { return isBlockedIn(m.Pid, systemCalls...) })
}

func isBlockedIn(pid int, systemCalls ...int) bool {
	threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/syscall", pid)) // The pattern is valid.
	return slices.ContainsFunc(threads, func(path string) bool {
		text, _ := os.ReadFile(path) // The thread may have exited.
		var number int
		_, err := fmt.Sscan(string(text), &number) // It says "running" unless the thread waits.
		return err == nil && slices.Contains(systemCalls, number)
	})
}

// crowd is the workers of one mount. It replaces those that are killed, and judges each call.
type crowd struct {
	dir       string
	pageCache mount.PageCache
	// mustNotMix keeps write calls and stores to different files.
	mustNotMix bool
	running    sync.WaitGroup

	mu      sync.Mutex
	now     moment
	files   [sharedFiles]*fileModel
	members [crowdSize]*member
	latest  [crowdSize]call
	judged  int // calls that have succeeded
	failure error
	// isOver ends the workers, and isLost says that the daemon may be dead or fenced.
	isOver, isLost bool
	// fullUntil is when the mount was last full.
	fullUntil moment
	// failedAt is when a sync first reported that a file has lost a write, or 0.
	failedAt [sharedFiles]moment
	// timesCuts counts the workers that were killed in a call that writes the file's times back.
	timesCuts [sharedFiles]struct{ possible, reported int }
}

func (c *crowd) start(r *rand.Rand) {
	for place := range c.members {
		own := rand.New(rand.NewPCG(r.Uint64(), 0))
		c.running.Go(func() {
			for c.employ(place, own) {
			}
		})
	}
}

// employ starts a worker and keeps it busy. It returns true if the worker needs a successor.
func (c *crowd) employ(place int, r *rand.Rand) bool {
	m, err := startMember(c.dir)
	if err != nil {
		c.fail(err)
		return false
	}
	c.locked(func() { c.members[place] = m })
	defer func() { <-m.Done() }()
	defer m.Signal(syscall.SIGKILL)

	for mix := randomMix(r); ; {
		next := randomCall(r, mix)
		if c.mustNotMix {
			next = unmixed(next)
		}
		s := c.begin(place, next)
		if s == nil {
			return false
		}
		out, err := m.ask(s.call)
		if err == nil {
			c.end(s, out)
			continue
		}

		<-m.Done() // Its call goes on until then.
		c.locked(func() { s.ended = c.tick() })
		if m.ExitCode() != -1 {
			c.fail(fmt.Errorf("a worker has exited: %s", m.Output()))
		}
		return true
	}
}

func (c *crowd) locked(f func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	f()
}

func (c *crowd) tick() moment {
	c.now++
	return c.now
}

func (c *crowd) fail(err error) {
	c.locked(func() {
		if c.failure == nil {
			c.failure = err
		}
	})
}

// begin returns nil if the workers are to end.
func (c *crowd) begin(place int, next call) (s *step) {
	c.locked(func() {
		if !c.isOver && c.failure == nil {
			next.Change = changeID(c.tick())
			s = c.files[next.File].begin(next, c.now)
			c.latest[place] = next
		}
	})
	return s
}

func (c *crowd) end(s *step, out outcome) {
	var err error
	c.locked(func() {
		s.ended = c.tick()
		failedAt := &c.failedAt[s.File]
		switch {
		case out.Errno == 0 && *failedAt != 0 && *failedAt < s.began && (s.syncs() || s.Verb == verbRead):
			err = violation.Errorf("it has succeeded, although a write-back of the file had failed at %d", *failedAt)
		case out.Errno == 0:
			c.judged++
			err = c.files[s.File].succeed(s, out)
		case !c.mayFail(s, out.Errno):
			err = violation.Errorf("%w, which no fault of this process or of the mount explains", out.Errno)
		case c.pageCache == mount.CacheWrites && out.Errno == syscall.ENOSPC && s.syncs() && *failedAt == 0:
			*failedAt = s.ended
		}
	})
	if err != nil {
		c.fail(fmt.Errorf("%s %v of file %d, from %d to %d: %w", s.Verb, s.Cells, s.File, s.began, s.ended, err))
	}
}

// mayFail lists all reasons for an error. The death of another process is none.
func (c *crowd) mayFail(s *step, errno syscall.Errno) bool {
	switch {
	case c.isLost:
		return true
	case errno == syscall.EFAULT && c.files[s.File].wasTruncatedSince(s.began):
		return true
	case c.pageCache == mount.CacheWrites && c.reportsCutTimes(s, errno):
		return true
	case c.pageCache == mount.CacheWrites && c.fullUntil > 0: // A file stays failed until the next mount.
		return errno == syscall.ENOSPC || errno == syscall.EIO || errno == syscall.EFAULT
	}
	return errno == syscall.ENOSPC && c.fullUntil > s.began
}

// reportsCutTimes excuses the errors that the kernel records when it withdraws a write-back of the
// times. They are few, whereas a file that has lost a write fails for good.
func (c *crowd) reportsCutTimes(s *step, errno syscall.Errno) bool {
	const mostForEachWorker = 2
	isItsError := errno == syscall.EINTR || errno == syscall.EIO
	if !isItsError || !s.syncs() && s.Verb != verbReopen {
		return false
	}
	cuts := &c.timesCuts[s.File]
	cuts.reported++
	return cuts.reported <= cuts.possible*crowdSize*mostForEachWorker
}

// signal sends a signal to the worker in a place, and returns that worker.
func (c *crowd) signal(place int, sig syscall.Signal) (m *member) {
	c.locked(func() {
		m = c.members[place]
		m.Signal(sig)
		latest := c.latest[place]
		if sig == syscall.SIGKILL && (latest.Verb == verbReopen || latest.Verb == verbRename) {
			c.timesCuts[latest.File].possible++
		}
	})
	return m
}

// awaitCalls lets the workers make some more calls, and ends the test if one was wrong.
func (c *crowd) awaitCalls(t *testing.T, count int) {
	t.Helper()
	var goal moment
	var failure error
	c.locked(func() { goal = c.now + 2*moment(count) })
	await(t, "the workers' calls", func() (done bool) {
		c.locked(func() {
			failure = c.failure
			done = failure != nil || c.now >= goal && c.isComplete()
		})
		return done
	})
	check(t, failure)
}

// awaitCallsOrStandstill is for faults that may block all workers. If it takes a slow worker for a
// blocked one, the fault is only shorter.
func (c *crowd) awaitCallsOrStandstill(t *testing.T, count int) {
	const stillPolls = 4
	var first moment
	c.locked(func() { first = c.now })
	var seen []moment
	await(t, "calls or a standstill", func() bool {
		c.locked(func() { seen = append(seen, c.now) })
		now := seen[len(seen)-1]
		return now >= first+2*moment(count) || len(seen) > stillPolls && seen[len(seen)-1-stillPolls] == now
	})
}

func (c *crowd) isComplete() bool {
	for _, m := range c.members {
		if m == nil {
			return false
		}
	}
	return true
}

// disband ends the workers after their present calls.
func (c *crowd) disband(t *testing.T) {
	t.Helper()
	c.locked(func() { c.isOver = true })
	check(t, result(t, background(func() error {
		c.running.Wait()
		return c.failure
	})))
}
