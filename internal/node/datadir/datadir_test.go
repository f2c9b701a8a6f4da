package datadir

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"
)

// patient are the options of the tests in which no disk hangs.
var patient = Options{HungAfter: time.Minute}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func newDirs(t *testing.T) (a, b, c string) {
	root := t.TempDir()
	return filepath.Join(root, "a"), filepath.Join(root, "b,1"), filepath.Join(root, "c")
}

// What node.json of this version holds must stay readable.
func TestIdentityFile(t *testing.T) {
	dir := t.TempDir()
	const golden = `{
 "format": 1,
 "cluster_id": "00000000000c1001",
 "node": "a",
 "incarnation": "00000000000abc01",
 "shards": 2
}
`
	path := filepath.Join(dir, IdentityName)
	check(t, os.WriteFile(path, []byte(strings.Replace(golden, ": 2", ": 1", 1)), 0o600))
	s, err := Open([]string{dir}, "a", patient)
	if err != nil || s.Inc != 0xabc01 || s.Cluster != 0xc1001 || s.Shards() != 1 {
		t.Fatalf("%+v, %v", s, err)
	}
	_, err = s.Arrange(2, nil)
	check(t, errors.Join(err, s.SetShards(make([]uint32, 2)), s.Close()))
	if got, err := os.ReadFile(path); err != nil || string(got) != golden {
		t.Fatalf("%s, %v", got, err)
	}
	for name, bad := range map[string]string{
		"newer":     strings.Replace(golden, `"format": 1`, `"format": 3`, 1),
		"no layout": strings.Replace(golden, `"format": 1`, `"format": 2`, 1),
		"zero":      strings.Replace(golden, "abc01", "00000", 1),
		"hex":       strings.Replace(golden, "abc01", "abcxy", 1),
		"shards":    strings.Replace(golden, ": 2", ": 2000", 1),
		"cut":       golden[:len(golden)/2],
		"empty":     "",
	} {
		check(t, os.WriteFile(path, []byte(bad), 0o600))
		if s, err := Open([]string{dir}, "a", patient); err == nil {
			check(t, s.Close())
			t.Errorf("%s: opened", name)
		} else if !strings.Contains(err.Error(), path) {
			t.Errorf("%s: %v does not name the file", name, err)
		}
	}
}

// What node.json of a node with several directories holds must stay readable.
func TestLayoutFile(t *testing.T) {
	a, b, _ := newDirs(t)
	const golden = `{"format": 2, "cluster_id": "00000000000c1001", "node": "n", "incarnation": "00000000000abc01",
"shards": 2, "losses": [0, 7], "layout": {"disk": %q, "registrations": 1, "rounds": 5, "round": %q, "disks": [
{"id": "a", "path": "/a", "mount": "/a", "round_before": "r4"}, {"id": "b", "path": "/b", "mount": "/b",
"round_before": "r4"}], "places": ["b", "a"]}}`
	for dir, text := range map[string]string{a: fmt.Sprintf(golden, "a", "r5"), b: fmt.Sprintf(golden, "b", "r4")} {
		check(t, errors.Join(os.Mkdir(dir, 0o755), os.WriteFile(filepath.Join(dir, IdentityName), []byte(text), 0o600)))
	}
	s, err := Open([]string{a, b}, "n", patient)
	check(t, err)
	if !slices.Equal(s.rec.Losses, []uint32{0, 7}) || s.placed()[0].Path != b || s.placed()[1].Path != a {
		t.Errorf("losses %v, %+v", s.rec.Losses, s.States())
	}
	check(t, s.Close())
}

// boot does with the directories what a node does when it starts, and returns for each shard its
// directory's name, followed by "!" if its data is in doubt. A store is a file with its loss.
func boot(t *testing.T, s *Set, shards int) string {
	t.Helper()
	id := s.Identity()
	if id.Cluster == 0 {
		id.Cluster = 1
		check(t, s.Save(id))
	}
	stayed, err := s.Arrange(shards, func(string, string) {})
	check(t, errors.Join(append(stayed, err)...))
	var words []string
	losses := make([]uint32, max(shards, s.Shards()))
	for i := range losses {
		st, err := s.Store(i)
		check(t, err)
		word := filepath.Base(filepath.Dir(st.Dir))[:1]
		file := filepath.Join(st.Dir, "store")
		losses[i] = st.Loss
		if has, _ := os.ReadFile(file); st.Existed && string(has) != fmt.Sprint(i, st.Loss) {
			word += "!"
			losses[i] = uint32(random()) | 1
		}
		check(t, errors.Join(os.MkdirAll(st.Dir, 0o755), os.WriteFile(file, fmt.Append(nil, i, losses[i]), 0o600)))
		words = append(words, word)
	}
	check(t, s.SetShards(losses))
	id.Start = nonce()
	check(t, s.Save(id))
	id.Revision++
	check(t, s.Save(id))
	return strings.Join(words, " ")
}

// run starts and stops a node, and checks the result of boot.
func run(t *testing.T, want string, shards int, dirs ...string) (states map[string]State) {
	t.Helper()
	s, err := Open(dirs, "n", patient)
	check(t, err)
	if got := boot(t, s, shards); got != want {
		t.Fatalf("the shards are on %q, want %q", got, want)
	}
	states = map[string]State{}
	for _, st := range s.States() {
		states[st.Dir] = st
	}
	check(t, s.Close())
	return states
}

func refused(t *testing.T, want string, dirs ...string) {
	t.Helper()
	if s, err := Open(dirs, "n", patient); err == nil {
		check(t, s.Close())
		t.Errorf("opened, want an error with %q", want)
	} else if !strings.Contains(err.Error(), want) {
		t.Errorf("error is %q, want %q in it", err, want)
	}
}

func TestOrderAndPathsDoNotMatter(t *testing.T) {
	a, b, c := newDirs(t)
	run(t, "a b a b", 4, a, b)
	run(t, "a b a b", 4, b, a)
	check(t, os.Rename(a, c))
	run(t, "c b c b", 4, b, c)
	s, err := Open([]string{b, c}, "n", patient)
	check(t, err)
	if s.Home != c {
		t.Errorf("the home is %s", s.Home)
	}
	check(t, s.Close())
	if got := Stores(b); len(got) != 4 || got[2] != filepath.Join(c, "shard-2") {
		t.Errorf("the stores are %v", got)
	}
}

func TestDiskLeftOutAndBack(t *testing.T) {
	a, b, _ := newDirs(t)
	run(t, "a b", 2, a, b)
	refused(t, a+" holds shards of this node, but is not given", b)
	run(t, "a b", 2, a, b)
	check(t, os.Rename(a, a+".away"))
	if st := run(t, "b! b", 2, b); st[a].Condition != LeftOut {
		t.Errorf("%+v", st)
	}
	check(t, os.Rename(a+".away", a))
	// Its old store stays unused. The disk gets a shard again, and that costs no data.
	st := run(t, "b a", 2, a, b)
	if len(st[a].Kept) != 1 || !exists(filepath.Join(st[a].Kept[0], "store")) || len(st[b].Kept) != 0 {
		t.Errorf("%+v", st)
	}
	run(t, "b a", 2, a, b)
}

func TestEmptyDiskAndItsPredecessor(t *testing.T) {
	a, b, c := newDirs(t)
	run(t, "a b", 2, a, b)
	check(t, os.Rename(b, c))
	if st := run(t, "a b!", 2, a, b); st[b].Condition != Replaced {
		t.Errorf("%+v", st)
	}
	check(t, errors.Join(os.RemoveAll(b), os.Rename(c, b)))
	run(t, "a b!", 2, a, b)
}

func TestBareMountPointStaysEmpty(t *testing.T) {
	a, b, c := newDirs(t)
	s, err := Open([]string{a, b}, "n", patient)
	check(t, err)
	s.disks[1].Mount = b
	boot(t, s, 2)
	check(t, errors.Join(s.Close(), os.Rename(b, c), os.Mkdir(b, 0o755)))
	for _, want := range []string{"a a!", "a a"} {
		st := run(t, want, 2, a, b)
		if entries, _ := os.ReadDir(b); st[b].Why != "nothing is mounted at "+b || len(entries) > 0 {
			t.Errorf("%+v, with %v", st, entries)
		}
	}
	check(t, errors.Join(os.Remove(b), os.Rename(c, b)))
	run(t, "a b", 2, a, b)
}

func TestOlderCopyOfEitherDisk(t *testing.T) {
	for i, want := range []string{"a! b", "a b!"} {
		a, b, c := newDirs(t)
		dir := []string{a, b}[i]
		run(t, "a b", 2, a, b)
		check(t, os.CopyFS(c, os.DirFS(dir)))
		refused(t, "a copy of the other", a, b, c)
		run(t, "a b", 2, a, b)
		check(t, errors.Join(os.RemoveAll(dir), os.Rename(c, dir)))
		// A crash after the first round has made the copy look recent must not hide the loss.
		s, err := Open([]string{a, b}, "n", patient)
		check(t, err)
		check(t, errors.Join(s.write(), s.Close()))
		run(t, want, 2, a, b)
	}
}

func TestCopyFromBeforeTheSecondDisk(t *testing.T) {
	a, b, c := newDirs(t)
	run(t, "a", 1, a)
	check(t, os.CopyFS(c, os.DirFS(a)))
	run(t, "a b", 2, a, b)
	check(t, os.RemoveAll(a))
	run(t, "c! b", 2, c, b)
}

func TestDamagedDisk(t *testing.T) {
	a, b, c := newDirs(t)
	run(t, "a b", 2, a, b)
	check(t, os.WriteFile(filepath.Join(a, IdentityName), []byte("{"), 0o600))
	refused(t, "damaged", a, c) // nothing tells who the node is
	if st := run(t, "b! b", 2, a, b); st[a].Condition != Lost || strings.Contains(st[a].Why, "Start the node") {
		t.Errorf("%+v", st)
	}
	check(t, os.Remove(filepath.Join(a, IdentityName)))
	if st := run(t, "b b", 2, a, b); !strings.Contains(st[a].Why, "incomplete") || !exists(a+"/shard-0/store") {
		t.Errorf("%+v", st)
	}
}

func TestWrongDirectories(t *testing.T) {
	a, b, c := newDirs(t)
	run(t, "a", 1, a)
	run(t, "b", 1, b)
	refused(t, "do not belong together", a, b)
	refused(t, "are the same", a, a+"/")
	refused(t, "are the same", a, c, c)
	check(t, os.Symlink(a, a+"-link"))
	refused(t, "are the same", a, a+"-link")
	other, err := Open([]string{c}, "other", patient)
	check(t, err)
	boot(t, other, 1)
	refused(t, "in use by another process", a, c)
	check(t, other.Close())
	refused(t, `belongs to node "other"`, a, c)
	run(t, "a", 1, a)
	if r, err := readRecord(a); err != nil || r.Format != formatOne {
		t.Errorf("after the refusals: %+v, %v", r, err)
	}
}

func TestOnlyAFailedDeviceIsLost(t *testing.T) {
	a, b, _ := newDirs(t)
	s, err := Open([]string{a, b}, "n", patient)
	check(t, err)
	boot(t, s, 2)
	for _, err := range []error{syscall.EMFILE, syscall.ENOSPC, os.ErrNotExist, errors.New("a bug")} {
		if s.Lose(s.disks[0], err) {
			t.Fatalf("lost by %v", err)
		}
	}
	check(t, errors.Join(os.RemoveAll(a), s.Save(s.Identity())))
	if st, err := s.Store(0); err != nil || !st.Outdated() || st.Disk != s.disks[1] {
		t.Errorf("%+v, %v", st, err)
	}
	if s.Lose(s.disks[1], syscall.EIO) {
		t.Error("the last disk is lost")
	}
	check(t, s.Close())
}

// crashAt boots, and stops at a step. It reports whether there was such a step.
func crashAt(t *testing.T, step, shards int, dirs ...string) (crashed bool) {
	s, err := Open(dirs, "n", patient)
	check(t, err)
	s.step = func() {
		step--
		if step < 0 {
			crashed = true
			panic("crash")
		}
	}
	defer func() {
		check(t, s.Close())
		if crashed {
			_ = recover()
		}
	}()
	boot(t, s, shards)
	return false
}

// Two crashes, each at any step of adding a disk, put no shard in doubt. The new disk gets a store
// that exists and one that is new.
func TestCrashesWhileAddingADisk(t *testing.T) {
	for first, more := 0, true; more; first++ {
		for _, second := range []int{0, 1, first} {
			a, b, _ := newDirs(t)
			run(t, "a a a", 3, a)
			more = crashAt(t, first, 4, b, a)
			var r record
			text, err := os.ReadFile(filepath.Join(a, IdentityName))
			check(t, errors.Join(err, json.Unmarshal(text, &r)))
			if r.Format == formatOne {
				t.Fatalf("step %d: an earlier release would run on the first disk alone", first)
			}
			crashAt(t, second, 4, a, b)
			run(t, "a a b b", 4, a, b)
		}
	}
}

func TestAStoreThatMovesStaysPrivate(t *testing.T) {
	a, b, _ := newDirs(t)
	run(t, "a a a", 3, a)
	check(t, os.Chmod(a, 0o700))
	run(t, "a a b b", 4, a, b)

	info, err := os.Stat(filepath.Join(b, "shard-2"))
	check(t, err)
	if mode := info.Mode().Perm(); mode != 0o700 {
		t.Errorf("the store has the mode %o on its new disk", mode)
	}
}
