package main_test

import (
	"encoding/binary"
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"unicode/utf16"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/lab/rig/process"
)

func TestTypedValues(t *testing.T) {
	t.Parallel()
	nodes := strings.ReplaceAll(sharedNodes(t), ",", ", ")
	log := func(stdin string, args ...string) string {
		t.Helper()
		return good(t, stdin, append([]string{"log", "--nodes", nodes}, args...)...)
	}
	const name = "typed-values"
	log("", "create", name, "--on", "n1, n2@b, n3", "--durability", "Disk", "--positions=no", "--retain", "100GB",
		"--retain-age", "7d", "--flush-age", "never", "--segment", "1.5 MiB")
	deleteAfter(t, name)
	info := log("", "info", name)
	for _, want := range []string{"168h0m0s, 100 GB\n", " never\n", " 1.5 MiB\n"} {
		if !strings.Contains(info, want) {
			t.Errorf("'log info' lacks %q:\n%s", want, info)
		}
	}
	got := log("", "set", name, "--retain", "any size", "--retain-age", "any age")
	if !strings.Contains(got, "retains any age, any size") {
		t.Errorf("'log set' says %q", got)
	}
	log("1\n2\n3\n4\n5\n6\n7\n8\n9\n10\n11\n", "append", name)
	if got := log("", "cat", "--lines", "--from", "010", "--to", "0xb", name); got != "10\n11\n" {
		t.Errorf("from 010 to 0xb: %q", got)
	}
	if got := log("", "trim", "--before", "00000010", name); !strings.Contains(got, "1..9") {
		t.Errorf("before 00000010: %q", got)
	}
}

func TestOthersTextStaysText(t *testing.T) {
	t.Parallel()
	name := newLog(t)
	const opener = "host\u202egnol"
	client, err := btrlog.Connect(t.Context(), btrlog.Config{Nodes: shared.server.Addresses, Opener: opener,
		Timeout: patience})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = client.Close() }()
	if _, err := client.OpenWriter(t.Context(), name, btrlog.WriterOptions{}); err != nil {
		t.Fatal(err)
	}
	text := good(t, "", onShared(t, "info", name)...)
	asJSON := good(t, "", onShared(t, "info", "--json", name)...)
	var d struct{ Opener string }
	if err := json.Unmarshal([]byte(asJSON), &d); err != nil || d.Opener != opener ||
		!strings.Contains(text, `host\u202egnol`) || strings.Contains(text+asJSON, "\u202e") {
		t.Errorf("%+q\n%+q, %v", text, asJSON, err)
	}
	if got := good(t, "", onShared(t, "fence", name)...); !strings.Contains(got, `host\u202egnol`) {
		t.Errorf("'log fence' says %+q", got)
	}
	res := run(t, "", "node", "--store", storeURL(t), "--advertise", "a\x1b[2Jb")
	bad(t, res, 2, "--advertise", "control characters")
	if strings.Contains(res.err, "\x1b") {
		t.Errorf("stderr %q", res.err)
	}
}

func TestConfigAsPeopleSaveIt(t *testing.T) {
	t.Parallel()
	const clean = "# settings\ntimeout = 1h\nroot = prod\nnode.dir = /srv/my data\n"
	wide, err := binary.Append(nil, binary.LittleEndian, utf16.Encode([]rune("\ufeff"+clean)))
	if err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(t.TempDir(), "conf")
	want := good(t, "", "config", "show", "--config", writeFile(t, file, clean))
	each := func(before, after string) string {
		return "# settings\n" + strings.NewReplacer("= ", "= "+before, "\n", after+"\n").Replace(clean[11:])
	}
	for _, text := range []string{"\ufeff" + clean, string(wide), strings.ReplaceAll(clean, "\n", "\r"),
		each("", "\r"), each("'", "'"), each(`"`, `" ; x`), each("“", "”"), each("\u00a0", " ; a note"),
		";" + clean[1:]} {
		if got := good(t, "", "config", "show", "--config", writeFile(t, file, text)); got != want {
			t.Errorf("%q is shown as\n%s", text, got)
		}
	}
}

// typedNode runs nodes whose working directory and home are dir.
type typedNode struct {
	*testing.T
	dir string
}

// start stops the node once it is ready. The result has its ready line, or its refusal.
func (n typedNode) start(conf string, env ...string) result {
	n.Helper()
	node := &process.Node{Program: program, ID: "n1", Env: append([]string{"HOME=" + n.dir}, env...),
		Args: []string{"node", "--id", "n1", "--listen", "127.0.0.1:0", "--segment-file", "20MiB",
			"--buffered", "--config", writeFile(n.T, filepath.Join(n.dir, "conf"), conf)},
		Prepare: func(cmd *exec.Cmd) { cmd.Dir = n.dir }}
	noError(n.T, node.Launch())
	p := &background{node.Process}
	if err := node.Ready(n.Context()); err != nil {
		return p.wait()
	}
	return p.end(syscall.SIGTERM)
}

func (n typedNode) rename(from, to string) {
	n.Helper()
	to = filepath.Join(n.dir, to)
	if err := os.MkdirAll(filepath.Dir(to), 0o755); err != nil {
		n.Fatal(err)
	}
	if err := os.Rename(filepath.Join(n.dir, from), to); err != nil {
		n.Fatal(err)
	}
}

// same demands that res comes from the same disk as first did.
func (n typedNode) same(what string, first, res result) {
	n.Helper()
	_, rest, _ := strings.Cut(first.out, "incarnation ")
	incarnation, _, _ := strings.Cut(rest, ",")
	if res.code != 0 || incarnation == "" || !strings.Contains(res.out, incarnation) ||
		strings.Contains(res.err, "btrlog: warning: ") {
		n.Fatalf("%q: %+v; the first start: %+v", what, res, first)
	}
}

func TestNodeFindsItsDirectory(t *testing.T) {
	t.Parallel()
	n := typedNode{t, t.TempDir()}
	store := "store = file://" + n.dir + "/store\n"
	data := n.dir + "/data"
	first := n.start(store + "node.dir = " + data)
	for _, c := range []struct{ conf, env, literal string }{
		{"node.dir = '" + data + "'", "", "'" + data + "'"},
		{"node.dir = ~/data", "", "~/data"},
		{"node.dir = " + data + " ; the disk", "", "data ; the disk"},
		{"# settings\rnode.dir = " + data + "\r", "", "btrlog-node"},
		{"", data + "\r", "data\r"},
		{"", data + " ", "data "},
		{"", `"data"`, `"data"`},
	} {
		start := func() result { return n.start(store+c.conf, "BTRLOG_NODE_DIR="+c.env) }
		n.same(c.conf+c.env, first, start())
		n.rename("data", c.literal)
		bad(t, start(), 2, "holds data", "Move the data there", "as it is quoted here")
		if _, err := os.Stat(data); err == nil {
			t.Fatalf("%q: the refused node has made %s", c.literal, data)
		}
		if literal := filepath.Join(n.dir, c.literal); !strings.Contains(literal, "\r") {
			n.same(literal, first, n.start(store+"node.dir = "+strconv.Quote(literal)))
		}
		writeFile(t, data+"/node.json", "{}")
		bad(t, start(), 2, "both ", "hold data")
		if err := os.RemoveAll(data); err != nil {
			t.Fatal(err)
		}
		n.rename(c.literal, "data")
	}
	bad(t, n.start(store+"node.dir = $DATA/n1"), 2, "conf:2", "write the full path")
	bad(t, n.start(store, "BTRLOG_NODE_DIR="+data+" # the disk"), 2, "BTRLOG_NODE_DIR", "cannot have a comment")
	n.rename("data", "$DATA/n1")
	bad(t, n.start(store+"node.dir = $DATA/n1"), 2, "conf:2", n.dir+"/$DATA/n1", "holds data")
}

func TestNodeRefusesAnAudienceThatItCannotTell(t *testing.T) {
	t.Parallel()
	n := typedNode{t, t.TempDir()}
	bad(t, n.start("store = file://"+n.dir+"/store\nnode.token-audience = 'prod'"), 2,
		"conf:2", `may be "'prod'" or "prod"`)
}

func TestNodeFindsItsCluster(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ typed, meant, literal string }{
		{"store = URL ; shared", "store = URL", `store = "URL ; shared"`},
		{"store = URL\nroot = 'prod'", "store = URL\nroot = prod/", "store = URL\nroot = \"'prod'\""},
		{"store = URL\nroot = ''", "store = URL", "store = URL\nroot = \"''\""},
	} {
		for _, used := range []string{c.meant, c.literal} {
			n := typedNode{t, t.TempDir()}
			start := func(conf string, env ...string) result {
				return n.start(strings.Replace(conf, "URL", "file://"+n.dir+"/store", 1), env...)
			}
			first := start(used)
			if used == c.meant {
				n.same(c.typed, first, start(c.typed))
				continue
			}

			// A node with a new directory would found a new cluster.
			bad(t, start(c.typed, "BTRLOG_NODE_DIR=other"), 2, "holds a cluster", "double quotes")
			if _, err := os.Stat(n.dir + "/other"); err == nil {
				t.Errorf("%q: the refused node has made a directory", c.typed)
			}
			n.same(c.literal, first, start(c.literal))
		}
	}
}

// Without the store, only the nodes can tell that the literal root is in use.
func TestClientRefusesLiteralRoot(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	_, address := nodeProcess(t, "n1", filepath.Join(dir, "n1"), storeURL(t), "--config",
		writeFile(t, filepath.Join(dir, "node.conf"), `root = "'prod'"`))
	conf := writeFile(t, filepath.Join(dir, "conf"), "root = 'prod'\nnodes = "+address)
	bad(t, run(t, "", "nodes", "--config", conf), 2, "conf:1", `root "'prod'" holds a cluster`, "double quotes")
	good(t, "", "nodes", "--config", writeFile(t, conf, "root = \"'prod'\"\nnodes = "+address))
}

func TestShownValueCanBeTypedBack(t *testing.T) {
	t.Parallel()
	const value = `"/srv/a #1; b "`
	conf := writeFile(t, filepath.Join(t.TempDir(), "conf"), "node.dir = "+value)
	if got := good(t, "", "config", "show", "--config", conf); !strings.Contains(got, value) {
		t.Errorf("'config show' lacks %s:\n%s", value, got)
	}
}
