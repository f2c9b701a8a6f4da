package main

import (
	"context"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// project is a repository without an upstream branch. Its package app imports lib, and reads a
// page.
type project struct {
	t      *testing.T
	runner *runner
	out    *terminal
	table  []stage
}

func newProject(t *testing.T) *project {
	p := &project{t: t}
	p.runner, p.out = newTestRunner(t)
	t.Setenv("GOWORK", "off")

	write(t, ".gitignore", "/logs\n/passed\n/ran\n/trouble\n")
	write(t, "Makefile", "SOME_TESTS ?=\nBASE ?=\n")
	write(t, "go.mod", "module "+importPrefix+"\ngo 1.22\n")
	write(t, "app/app.go", "package app\nimport _ \""+importPrefix+"/lib\"\nconst page = \"docs/page\"\n")
	write(t, "lib/lib.go", "package lib\n")
	write(t, "docs/page", "")
	write(t, "other/go.mod", "require "+importPrefix+" v0.0.0-20270101000000-aaaaaaaaaaaa\n")
	shell(t, "git init && commit")

	p.table = []stage{
		{name: "app", group: quick, limit: wait.Patience, code: "app", command: "echo app >>ran"},
		{name: "other", group: long, limit: wait.Patience, paths: "other",
			command: "echo other >>ran; [ ! -f trouble ] || . ./trouble"},
	}
	return p
}

// shell runs a script, in which "commit" commits all files.
func shell(t *testing.T, script string) {
	t.Helper()
	const prelude = `export GIT_CONFIG_GLOBAL=/dev/null
		commit() { git add -A && git -c user.name=test -c user.email=test@localhost commit -m step; }; `
	if out, err := exec.Command("bash", "-ec", prelude+script).CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", script, err, out)
	}
}

// start reads the tree again, as each start of the program does.
func (p *project) start() *runner {
	write(p.t, "ran", "")
	p.runner.record.tree = mustRead(p.t, os.DirFS("."))
	return p.runner
}

func (p *project) wantRan(why, want string) {
	p.t.Helper()
	ran, err := os.ReadFile("ran")
	if got := strings.Join(strings.Fields(string(ran)), " "); got != want || err != nil {
		p.t.Errorf("%s: the stages %q ran (%v), want %q", why, got, err, want)
	}
}

// checkRuns expects "make check" to pass, and to run exactly these stages.
func (p *project) checkRuns(why, want string) {
	p.t.Helper()
	if err := p.start().check(p.t.Context(), p.table, ""); err != nil {
		p.t.Fatalf("%s: %v\n%s", why, err, &p.out.text)
	}
	p.wantRan(why, want)
}

func TestCheckFindsACommittedSyntaxError(t *testing.T) {
	p := newProject(t)
	p.table[0].command += "; go build ./app"
	p.checkRuns("at first", "app other")

	shell(t, "echo 'func broken(' >>lib/lib.go && commit")
	for range 2 {
		mustFail(t, p.start().check(t.Context(), p.table, ""), "run app")
	}
	mustContain(t, p.out.text.String(), "syntax error")
	mustFail(t, p.start().check(t.Context(), p.table, "HEAD"), "nothing was checked")
}

func TestCheckRepeatsOnlyWhatAChangeTouches(t *testing.T) {
	p := newProject(t)
	p.checkRuns("at first", "app other")
	for _, c := range []struct{ change, want string }{
		{change: "touch lib/lib.go"},
		{change: "echo package lib >lib/lib_test.go"},
		{change: "echo package lib >lib/new.go", want: "app"},
		{change: "commit"},
		{change: "mv lib/new.go lib/newer.go", want: "app"},
		{change: "commit"},
		{change: "rm lib/newer.go", want: "app"},
		{change: "echo text >docs/page", want: "app"},
		{change: "rm docs/page", want: "app"},
		{change: "chmod -x other/go.mod", want: "other"},
		{change: "old=$(cat other/go.mod); echo ${old/aaaa/bbbb} >other/go.mod"},
		{change: "echo require example.com/x v1.0.0 >>other/go.mod", want: "other"},
		{change: "echo >>Makefile", want: "app other"},
	} {
		shell(t, c.change)
		p.checkRuns(c.change, c.want)
	}

	p.table[0].command += "; true"
	p.checkRuns("another command", "app")
}

func TestANarrowedRunDoesNotVouchForTheWhole(t *testing.T) {
	p := newProject(t)
	t.Setenv("SOME_TESTS", "-run TestOne")
	p.checkRuns("with a setting", "app other")
	t.Setenv("SOME_TESTS", "")
	p.checkRuns("without it", "app other")
	p.table[1].command += "; : ${ITS_FLAGS:-}"
	t.Setenv("ITS_FLAGS", "-run TestOne")
	p.checkRuns("with a setting of one stage", "other")
	t.Setenv("ITS_FLAGS", "")
	p.checkRuns("without that", "other")
	t.Setenv("BASE", "main")
	p.checkRuns("with a base", "")
}

func TestAStageThatClonesRunsAgainAfterACommit(t *testing.T) {
	p := newProject(t)
	p.table[1].clonesHead = true
	write(t, "other/new", "")
	p.checkRuns("before the commit", "app other")
	shell(t, "commit")
	p.checkRuns("after it", "other")
}

func TestOnlyACleanRunCounts(t *testing.T) {
	for name, trouble := range map[string]string{
		"a failure":             "false",
		"a flaky test":          "echo 'flaky: TestOne'",
		"a part left out":       "echo 'left out: TestOne'",
		"an edit during a test": "echo >>other/edited",
	} {
		t.Run(name, func(t *testing.T) {
			p := newProject(t)
			p.checkRuns("at first", "app other")

			// This is how .ci/run and "make test" run their stages, whatever the record says.
			write(t, "trouble", trouble)
			_ = p.start().runGroups(t.Context(), p.table)
			p.wantRan("by group", "app other")

			mustFail(t, p.start().complete(t.Context(), p.table))
			p.wantRan("with the trouble", "other")

			shell(t, "rm -f trouble other/edited")
			p.checkRuns("without it", "other")
		})
	}
}

func TestAStageThatIsLeftOutStaysDue(t *testing.T) {
	p := newProject(t)
	p.table[1].needs = []need{{name: "a device", probe: "[ -f device ]"}}
	p.checkRuns("without the device", "app")
	mustFail(t, p.start().complete(t.Context(), p.table), "still due")
	mustFail(t, p.start().check(t.Context(), p.table[1:], ""), "no stage has passed")

	write(t, "device", "")
	p.checkRuns("with it", "other")
}

func TestAnInterruptedRunGoesOn(t *testing.T) {
	p := newProject(t)
	write(t, "trouble", "trap 'exit 0' TERM; rm trouble; tail -f /dev/null & wait")
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	r := p.start()
	ended := make(chan error)
	go func() { ended <- r.complete(ctx, p.table) }()

	wait.For(t, "the second stage to run", func() bool { return succeeds(ctx, "[ ! -f trouble ]") })
	interrupt()
	mustFail(t, <-ended, "interrupted")

	if err := p.start().complete(t.Context(), p.table); err != nil {
		t.Fatal(err)
	}
	p.wantRan("afterwards", "other")
}
