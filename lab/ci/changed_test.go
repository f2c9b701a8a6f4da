package main

import (
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

func wantStages(t *testing.T, change string, got []string, want, spared string) {
	t.Helper()
	for name := range strings.FieldsSeq(want + " " + spared) {
		if slices.Contains(got, name) != slices.Contains(strings.Fields(want), name) {
			t.Errorf("%s selects %v; want %q, and none of %q", change, got, want, spared)
			return
		}
	}
}

func TestChangesSelectStages(t *testing.T) {
	code := checkout(t)
	t.Chdir(t.TempDir())
	selects := func(change, base, want, spared string) {
		t.Helper()
		chosen, err := touched(t.Context(), code, inGroups(code.stages(), quick, short, long), base)
		if err != nil {
			t.Fatal(err)
		}
		wantStages(t, change, names(chosen), want, spared)
	}
	write(t, "docs/CONTRIBUTING.md", "old")
	shell(t, "git init && commit")
	selects("no change", "HEAD", "", "lint")

	write(t, "docs/CONTRIBUTING.md", "new")
	selects("an edited page", "HEAD", "lint", "tests race kafka sim")

	write(t, "integrations/kafka/new.go", "")
	selects("a new file of the gateway", "HEAD", "kafka kafka-units race-kafka scenarios fmt new-code",
		"tests engine pebble raft sim planted postgres postgres-units postgres-chains demo-pg patroni "+
			"race-postgres mount mount-records race-mount drill volumes race-csi streams")

	shell(t, "commit")
	selects("the last commit", "HEAD~1", "kafka", "raft")

	shell(t, "git mv integrations/kafka/new.go docs")
	selects("a file that has left the gateway", "HEAD", "kafka", "raft")

	write(t, "writer.go", "")
	selects("a change of the API", "HEAD", "tests race compat kafka pebble helm", "workflows")

	_, err := touched(t.Context(), code, declared, "no-such-branch")
	mustFail(t, err, "cannot compare with no-such-branch")
}

func TestAStageFollowsTheImportsOfThisProject(t *testing.T) {
	code := checkout(t)
	for _, c := range []struct{ file, want, spared string }{
		{file: "own/takeover.go", want: "tests race postgres mount kafka pebble region", spared: "raft"},
		{file: "own/copy_test.go", want: "tests race", spared: "postgres"},
		{file: "internal/base/retry/retry.go", want: "tests race postgres", spared: "workflows"},
		{file: "integrations/mirror/switch.go", want: "scenarios race region", spared: "pebble"},
		{file: "integrations/mount/record.go", want: "mount volumes drill race-csi", spared: "pebble"},
		{file: "internal/protocol/opener.go", want: "sim torture-run", spared: "engine"},
		{file: "internal/base/release/release.go", want: "release"},
		{file: "integrations/mount/mountcmd/mount.go", want: "mount postgres volumes scenarios", spared: "kafka"},
		{file: "internal/cli/exit.go", want: "tests scenarios kafka mount postgres"},
		{file: "objstore/objtest/objtest.go", want: "s3 gcs azure"},
		{file: "bindings/rust/Cargo.toml", want: "bindings", spared: "tests"},
		{file: "cmd/btrlog/internal/nodecmd/node.go", want: "kafka mount bindings alerts helm browser s3 sim"},
		{file: "cmd/btrlog/main_test.go", want: "scenarios s3", spared: "tests kafka upgrade compat sim"},
		{file: "deploy/monitoring/alerts.yml", want: "scenarios alerts torture", spared: "kafka"},
		{file: "deploy/patroni/patroni.yml", want: "postgres", spared: "tests"},
		{file: "integrations/mount/README.md", want: "pebble postgres mount drill", spared: "kafka volumes"},
		{file: ".ci/jars", want: "kafka linters", spared: "tests mount"},
		{file: ".ci/tools/requirements.txt", want: "linters", spared: "bindings"},
		{file: "lab/ci/stages.go", want: "tree", spared: "tests race kafka"},
	} {
		concerned := slices.DeleteFunc(code.stages(), func(s stage) bool { return !code.inputsOf(s).has(c.file) })
		wantStages(t, c.file, names(concerned), c.want, c.spared)
	}
}

func TestWhatAStageReaches(t *testing.T) {
	importing := func(dir string) *fstest.MapFile {
		return &fstest.MapFile{Data: []byte("package p\nimport _ \"" + importPrefix + dir + "\"\nfunc broken(")}
	}
	code := mustRead(t, fstest.MapFS{
		"go.mod": {}, "app/go.mod": {}, "app/inner/go.mod": {},
		"app/app_windows.go": importing(""),
		"app/app_test.go":    importing("/rig"),
		"app/inner/inner.go": {},
		"root.go":            importing("/deep"),
		"root_test.go":       importing("/other"),
		"deep/deep.go":       {}, "rig/rig.go": {}, "other/other.go": {},
	})
	reach := code.inputsOf(stage{code: "app"})
	for file, want := range map[string]bool{
		"app/testdata/golden": true, "app/go.sum": true, "go.mod": true, "root.go": true, "rig/rig.go": true,
		"deep/deep.go": true, "deep/assets/page.html": true,
		"README.md": false, "root_test.go": false, "other/other.go": false, "deep/testdata/golden": false,
		"app/inner/inner.go": false, "app/inner/go.mod": false,
	} {
		if reach.has(file) != want {
			t.Errorf("the stage reaches %s: want %t", file, want)
		}
	}
}
