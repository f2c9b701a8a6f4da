package world

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/btrlog/btrlog/cmd/btrlog/internal/commands"
)

const (
	// operatorPatience is how long the steps wait for a command. It then goes on beside them.
	operatorPatience = 40 * time.Second
	// longestCommand is more than a command may wait for the archive.
	longestCommand = 9 * time.Minute
	exitUsage      = 2
)

// call is one run of a command.
type call struct {
	command
	line    line // what follows "btrlog"
	region  *region
	process *process
	began   time.Time
	done    <-chan struct{}
	// right, if not empty, is the only one that the operator has.
	right string
	// config, if not empty, is the file with its contexts.
	config string
	// stopsAtMoment means that the step pauses or kills it.
	stopsAtMoment bool
	// missedMoment means that the steps went on before it had paused or ended.
	missedMoment bool
	// overlapped means that other steps or commands ran meanwhile. The world's lock guards it.
	overlapped bool

	// These are valid once the command has ended.
	ended          time.Time
	killed         bool
	moments        int
	code           int
	stdout, stderr bytes.Buffer
}

// operatorActions are the ways to run a command line.
func operatorActions() []action {
	return []action{
		{name: "btrlog", run: func(w *world, l line) { w.await(w.newCall(l).start(), operatorPatience) }},
		{name: "aside", run: func(w *world, l line) { w.await(w.newCall(l.after(1)).start(), 0) }},
		{name: "as", run: runWithRight},
		atMoment(pausing, runUntilMoment),
		atMoment(killing, runAndKill),
		atMoment(failing, spoilingRequest(failing)),
		atMoment(refusing, spoilingRequest(refusing)),
		{name: "resume", run: resumeAll},
	}
}

// atMoment returns a step that lets something happen to a command, or else to a daemon.
func atMoment(m mishap, toCommand func(*world, line)) action {
	return action{name: string(m), run: func(w *world, l line) {
		if l.word(1) == "btrlog" {
			toCommand(w, l)
		} else {
			snagDaemon(w, m, l)
		}
	}}
}

// runWithRight is "as RIGHT btrlog ...". The operator has no access to the bucket.
func runWithRight(w *world, l line) {
	c := w.newCall(l.after(2))
	c.right = l.word(0)
	w.proxied.Store(c.process)
	defer w.proxied.Store(nil)
	w.finish(c.start())
}

// runUntilMoment is "pause N btrlog ...". Moment 1 precedes the first request to a bucket, moment 2
// follows its effect, and so on. The command goes on at the next resume.
func runUntilMoment(w *world, l line) {
	timeout := cmp.Or(findCommand(l.after(2)).pausedTimeout, time.Hour)
	c := w.newCall(parseLine(words(l.after(2), flag("timeout", timeout))))
	c.stopsAtMoment = true
	resumed := w.nextResume()
	paused := make(chan struct{})
	c.process.moments.Arm(parsed(strconv.Atoi(l.word(0))), func() {
		close(paused)
		<-resumed
	})
	c.start()
	select {
	case <-c.done:
	case <-paused:
	case <-time.After(operatorPatience):
		c.missedMoment = true
	}
	w.await(c, 0)
}

// runAndKill is "kill N btrlog ...".
func runAndKill(w *world, l line) {
	c := w.newCall(l.after(2))
	c.stopsAtMoment = true
	c.process.moments.Arm(parsed(strconv.Atoi(l.word(0))), c.process.kill)
	w.await(c.start(), operatorPatience)
}

// spoilingRequest returns "fail N btrlog ..." or "refuse N btrlog ...". Only one request fails.
func spoilingRequest(m mishap) func(*world, line) {
	return func(w *world, l line) {
		c := w.newCall(l.after(2))
		w.snags.arm(m, parsed(strconv.Atoi(l.word(0))), func(p *process, _, _ string) bool { return p == c.process })
		w.await(c.start(), operatorPatience)
	}
}

// resumeAll lets the paused commands and the stalled requests go on.
func resumeAll(w *world, _ line) {
	w.resume()
	w.troubles.end(func(fault trouble) bool { return fault.kind == stalled })
	for _, c := range w.calls {
		w.await(c, operatorPatience)
	}
}

func (w *world) await(c *call, limit time.Duration) {
	if awaits(c.done, limit) {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	c.overlapped = true
}

func (w *world) newCall(l line) *call {
	c := &call{command: findCommand(l), line: l, region: w.region(cmp.Or(l.flags["store"], regionNames[0]))}
	c.process = w.newProcess("'"+strings.Join(l.words, " ")+"'", c.region)
	c.process.isOperator = true
	c.process.leavesParts = true
	c.overlapped = w.commandsRun()
	w.calls = append(w.calls, c)
	return c
}

// commandsRun reports whether any command of the steps has not ended.
func (w *world) commandsRun() bool {
	return slices.ContainsFunc(w.calls, func(c *call) bool { return c.done != nil && !isClosed(c.done) })
}

// commandsRanSince reports whether any command may have disturbed a call that began at a time.
func (w *world) commandsRanSince(began time.Time) bool {
	return w.commandsRun() || slices.ContainsFunc(w.calls, func(c *call) bool { return c.ended.After(began) })
}

func isClosed(done <-chan struct{}) bool {
	select {
	case <-done:
		return true
	default:
		return false
	}
}

func (c *call) start() *call {
	w := c.process.world
	c.began = time.Now()
	if c.consent != nil && !c.line.has("dry-run") {
		c.process.consents = slices.DeleteFunc(c.consent(c.line), c.lacksRight)
	}
	c.done = w.aside(func() {
		c.code = c.execute()
		c.ended = time.Now()
		c.killed = c.process.ctx.Err() != nil
		c.moments = c.process.moments.Passed()
		c.process.kill()
		if c.killed {
			w.note("  %s was killed", c.process.name)
			return
		}

		if c.stdout.Len() > 0 && !c.line.has("json") {
			w.note("  %s: %s", c.process.name, &c.stdout)
		}
		w.note("  %s: exit code %d", c.process.name, c.code)
		w.judgeTyping(c)
		w.judgeRefusal(c)
		if c.judge != nil {
			c.judge(w, c)
		}
	})
	return c
}

func (c *call) lacksRight(given consent) bool {
	needs := map[act]string{trim: "trim", release: "trim", erase: "delete"} // the others need more than one right
	if c.right == tenant {
		return given.log != "" && !strings.HasPrefix(given.log, tenant+".")
	}
	return c.right != "" && c.right != needs[given.act]
}

// execute adds to the line what a script cannot know: addresses and the names of files.
func (c *call) execute() int {
	w := c.process.world
	var args []string
	for _, arg := range c.line.all {
		name, value, _ := strings.Cut(arg, "=")
		switch {
		case name == "--store" && c.right != "":
			arg = flag("nodes", w.region(value).machines[0].address())
		case name == "--to-store" && c.right != "":
			arg = flag("to-nodes", w.region(value).machines[0].address())
		case strings.HasPrefix(value, "./"):
			arg = name + "=" + w.path(value)
		case strings.HasPrefix(arg, "./"):
			arg = w.path(arg)
		}
		args = append(args, arg)

		if side, isStore := strings.CutSuffix(name, "-store"); isStore && w.secure {
			args = append(args, side+"-credentials="+w.credentials(cmp.Or(c.right, "admin")))
		}
	}
	args = append(args, flag("config", cmp.Or(c.config, os.DevNull)))

	stderr := io.MultiWriter(&c.stderr, c.process)
	return commands.Execute(c.process.ctx, args, strings.NewReader("a line\n"), &c.stdout, stderr)
}

// operate runs a command for an oracle, and returns when it has ended.
func (w *world) operate(r *region, parts ...any) *call {
	text := words(words(parts...), flag("store", storeURL(r.name)))
	w.note("> btrlog %s", text)
	c := w.newCall(parseLine(text)).start()
	w.finish(c)
	return c
}

// runDaemon runs a command beside the steps, and restarts it when it fails, until its process is
// killed.
func (w *world) runDaemon(kind daemon, name string, in *region, text string) *process {
	c := &call{line: parseLine(text)}
	c.command = findCommand(c.line)
	c.region = w.region(c.line.flags["store"])
	c.process = w.newProcess(name, in)
	c.process.daemon = kind
	if c.consent != nil {
		c.process.consents = c.consent(c.line)
	}
	w.aside(func() {
		for c.execute() != 0 && c.process.ctx.Err() == nil {
			c.stderr.Reset()
			awaits(c.process.ctx.Done(), restartAfter)
		}
	})
	return c.process
}

// lastWord returns the last of the commands that decide a matter in a region, or nil if there was
// none. The matter is settled unless that command has failed, or has not been alone.
func (w *world) lastWord(r *region, decides func(*call) bool) (last *call, settled bool) {
	settled = true
	for _, c := range w.calls {
		if c.region != r || !decides(c) || c.line.has("dry-run") {
			continue
		}
		if !isClosed(c.done) {
			return c, false
		}
		last = c
		settled = c.code == 0 && !c.killed && c.wasAlone()
	}
	return last, settled
}

// finish waits for a command. Only a fault excuses one that does not end.
func (w *world) finish(c *call) {
	if awaits(c.done, longestCommand) {
		return
	}
	if len(w.troubles.present()) == 0 {
		w.fail(Recovery, "%s does not end", c.process.name)
	}
	c.process.kill()
	<-c.done
}

// err is nil if the command has succeeded.
func (c *call) err() error {
	if c.code == 0 {
		return nil
	}
	return fmt.Errorf("%s has failed: %s", c.process.name, strings.TrimSpace(c.stderr.String()))
}

// printed reads the JSON that the command has printed, and reports whether there is any.
func (c *call) printed(into any) bool { return json.Unmarshal(c.stdout.Bytes(), into) == nil }

// wasAlone reports whether no other step or command has run during the call. Oracles judge a claim
// against the state at the call's end, and another command may have made a true one false by then.
func (c *call) wasAlone() bool {
	w := c.process.world
	w.mu.Lock()
	defer w.mu.Unlock()
	return !c.overlapped
}
