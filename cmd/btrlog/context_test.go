package main_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog/internal/cli"
	"github.com/btrlog/btrlog/internal/testkit/recipe"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/lab/rig/process"
)

// operator runs commands with a configuration file of its own.
type operator struct {
	t    *testing.T
	file string
}

func newOperator(t *testing.T) operator {
	return operator{t: t, file: filepath.Join(t.TempDir(), "new", "btrlog.conf")}
}

func (o operator) try(line string, env ...string) result {
	o.t.Helper()
	return runEnv(o.t, append(env, "BTRLOG_CONFIG="+o.file), "", strings.Fields(line)...)
}

func (o operator) do(line string, env ...string) string {
	o.t.Helper()
	res := o.try(line, env...)
	if res.code != 0 {
		o.t.Fatalf("%s exits with %d: %s", line, res.code, res.err)
	}
	return res.out
}

func (o operator) runScript(script string) {
	o.t.Helper()
	ctx, cancel := context.WithTimeout(o.t.Context(), patience)
	defer cancel()
	cmd := exec.CommandContext(ctx, "sh", "-ec", `btrlog() { "$PROGRAM" "$@"; }`+"\n"+script)
	cmd.Env = process.Environ("PROGRAM="+program, "BTRLOG_CONFIG="+o.file)
	out, err := cmd.CombinedOutput()
	if err != nil {
		o.t.Fatalf("%v: %s\nin\n%s", err, out, script)
	}
}

func (o operator) write(text string) {
	o.t.Helper()
	err := os.WriteFile(o.file, []byte(text), 0o600)
	if err != nil {
		o.t.Fatal(err)
	}
}

func TestContextCommandsKeepTheRestOfTheFile(t *testing.T) {
	t.Parallel()
	o := newOperator(t)
	bad(t, o.try("context set east"), 2, "names no cluster")
	bad(t, o.try("context set ea/st --nodes a:1"), 2, "no name for a context")
	bad(t, o.try("context set east --nodes a"), 2, "port")
	bad(t, o.try("context set east --nodes a:1 --store s3://b"), 2, "only one")
	o.do("context set east --nodes a:1")

	const foreign = "# mine\ntimeout = 3s # short\n"
	o.write(foreign + "context.east.nodes = a:1")
	o.do("context set east --store s3://user:secret@bucket --root r#1")
	o.do("context set west --nodes b:1,b:2 --credentials relative")
	bad(t, o.try("context use east,north"), 2, `no context "north"`, "has east, west")
	o.do("context use east")
	shown := o.do("context list") + o.do("context list --json") + o.do("config show")
	hasAll(t, shown, "east yes s3://user:xxxxx@bucket r#1", "west - b:1,b:2 - "+filepath.Join(scratch, "relative"),
		"context.west.nodes")
	if strings.Contains(shown, "secret") {
		t.Errorf("a password is shown:\n%s", shown)
	}
	bad(t, o.try("context delete east"), 2, "in use by default")
	o.do("context use --none")
	o.do("context delete east")
	o.do("context delete west")
	left, err := os.ReadFile(o.file)
	if string(left) != foreign {
		t.Errorf("the file has %q: %v", left, err)
	}

	o.write("context.east.node = a:1\n")
	bad(t, o.try("context list"), 2, "btrlog.conf:1", "a context has the keys nodes")
}

func TestContextCommandsKeepLineEndsAndComments(t *testing.T) {
	t.Parallel()
	const before = "# mine\ncontext.east.nodes = a:1 // take care\ncontext.east.root = r # old\ntimeout = 3s"
	const after = "# mine\ncontext.east.nodes = a:2  # take care\n# old\ntimeout = 3s\ncontext = east\n"
	withEnds := func(end string) func(string) string {
		return func(text string) string { return strings.ReplaceAll(text, "\n", end) }
	}
	withMark := func(text string) string { return "\ufeff" + text }
	asUTF16 := func(text string) string { return "\xff\xfe" + strings.Join(strings.Split(text, ""), "\x00") + "\x00" }

	for name, c := range map[string]struct{ saved, kept func(string) string }{
		"LF":     {saved: withEnds("\n"), kept: withEnds("\n")},
		"CRLF":   {saved: withEnds("\r\n"), kept: withEnds("\r\n")},
		"CR":     {saved: withEnds("\r"), kept: withEnds("\r")},
		"mark":   {saved: withMark, kept: withMark},
		"UTF-16": {saved: asUTF16, kept: withMark},
	} {
		o := operator{t: t, file: filepath.Join(t.TempDir(), "btrlog.conf")}
		o.write(c.saved(before))
		o.do("context set east --nodes a:2 --root=")
		o.do("context use east")
		if got, err := os.ReadFile(o.file); string(got) != c.kept(after) {
			t.Errorf("%s: the file has %q: %v", name, got, err)
		}
	}
}

// The two clusters have different authorities, so a command works only with the right credentials.
func TestContextsOfTwoClusters(t *testing.T) {
	t.Parallel()
	east, west := startSecure(t), startSecure(t)
	o := newOperator(t)
	o.runScript(recipe.Take(t, "docs/OPERATIONS.md", "context set east",
		"east-1:4460", east.addresses[0], "east-admin", east.admin,
		"west-1:4460", west.addresses[0], "west-admin", west.admin))
	checkPrecedence(o, east, west)
	checkContextConflicts(o, west)
	checkFurtherContext(o, west)

	o.do("log create postgres --positions --context east")
	o.runScript(recipe.Take(t, "docs/HOMES.md", "context use east,west"))
	checkCopiesAreNamed(o)
	hasAll(t, o.do("log cat --lines orders --context west"), "tea", "cake")
	hasAll(t, o.do("mirror status --to east --from west"), "orders copy")
	hasAll(t, o.do("log list"), "orders")
	bad(t, o.try("cluster status"), 2, "east and west", "works on one cluster")
	checkMergerFollows(o)

	for _, p := range west.processes {
		p.end(syscall.SIGKILL)
	}
	bad(t, o.try("log create late"), 1, "a silent one may", "cluster west")
	hasAll(t, o.do("log cat --lines orders"), "cake")
}

func checkPrecedence(o operator, east, west *secureCluster) {
	o.do("log create only-west --context west")
	bad(o.t, o.try("log info only-west"), 1, "not found")
	o.do("log info only-west", "BTRLOG_CONTEXT=west")
	o.do("log info only-west --context west", "BTRLOG_NODES="+east.addresses[0], "BTRLOG_CREDENTIALS="+east.admin)
	o.do("log info only-west --nodes "+west.addresses[0]+" --credentials "+west.admin, "BTRLOG_CONTEXT=east")
	// The default context must not lend its credentials to an address that is given.
	bad(o.t, o.try("log list --nodes "+east.addresses[0]), 1, "credentials")

	o.do("context set west --ca " + filepath.Dir(west.admin))
	reader := filepath.Join(o.t.TempDir(), "reader")
	o.do("cert issue --context west --client reader --ops read --out " + reader)
	bad(o.t, o.try("log delete only-west --yes --context west --credentials "+reader), 1, "reader")
	o.do("log delete only-west --yes --context west")
}

func checkContextConflicts(o operator, west *secureCluster) {
	node := west.addresses[0]
	for line, text := range map[string]string{
		"log list --context west --nodes " + node:                "--context and --nodes both",
		"log list --context west,west":                           "listed twice",
		"mirror switch --from east --to west --nodes " + node:    "--from and --nodes both",
		"mirror switch --from east --to west --to-nodes " + node: "--to and --to-nodes both",
		"mirror switch --from east --to west --context east":     "--from and --context both",
		"mirror switch --from east --to east":                    "name two clusters",
		"mirror switch --from north --to west":                   `--from: there is no context "north"`,
		"mirror promote --accept-loss --to west --nodes " + node: "--to and --nodes both",
	} {
		bad(o.t, o.try(line), 2, text)
	}
	bad(o.t, o.try("log list", "BTRLOG_CONTEXT=west", "BTRLOG_NODES="+node), 2, "BTRLOG_CONTEXT and BTRLOG_NODES")
}

// checkMergerFollows leaves the logs in the east.
func checkMergerFollows(o operator) {
	o.do("group create shop orders")
	merger := mustStart(o.t, command(context.Background(), "group", "merge", "shop", "--config", o.file))
	awaitPlace := func(record string) {
		o.runScript("echo " + record + " | btrlog log append orders")
		wait.For(o.t, "a place for "+record, func() bool { return strings.Contains(o.do("group cat shop"), record) })
	}
	awaitPlace("milk")
	o.do("mirror switch --from west --to east")
	awaitPlace("sugar")
	res := merger.end(syscall.SIGTERM)
	if res.code != 0 {
		o.t.Errorf("the merger exits with %d: %s", res.code, res.err)
	}
}

// checkFurtherContext connects to the west from a command whose own cluster is the east.
func checkFurtherContext(o operator, west *secureCluster) {
	var conn cli.Connection
	root := cli.BareRoot()
	conn.Flags(root)
	root.RunE = func(cmd *cobra.Command, _ []string) error {
		found, err := cli.LookUpContext(cmd, "west")
		if err != nil || found.Nodes[0] != west.addresses[0] {
			o.t.Errorf("the context is %+v: %v", found, err)
		}
		client, err := conn.ConnectContext(cmd.Context(), cmd, "west", "--copy")
		if err != nil {
			return err
		}
		nodes, err := client.Nodes(cmd.Context())
		if err != nil || cli.HTTPAddress(nodes[0]) != west.addresses[0] {
			o.t.Errorf("the nodes are %+v: %v", nodes, err)
		}
		return client.Close()
	}
	var out strings.Builder
	if code, _ := cli.Execute(o.t.Context(), root, []string{"--config", o.file}, nil, &out, &out); code != 0 {
		o.t.Error(out.String())
	}
}

// The rig in lab/drills/region has a producer and a consumer behind such a gateway.
func TestGatewayKeepsItsPortAndUsesTheCredentialsOfItsHome(t *testing.T) {
	t.Parallel()
	east, west := startSecure(t), startSecure(t)
	o := newOperator(t)
	for name, c := range map[string]*secureCluster{"east": east, "west": west} {
		dir := filepath.Join(t.TempDir(), "gateway")
		c.good("cert", "issue", "--gateway", "gateway=127.0.0.1", "--out", dir)
		o.do("context set " + name + " --nodes " + c.addresses[0] + " --credentials " + dir)
	}
	o.do("context set open --nodes " + east.addresses[0])
	bad(t, o.try("kafka --context east,open"), 2, "in all or none")

	gateway := mustStart(t, command(context.Background(),
		"kafka", "--listen", "127.0.0.1:0", "--takeover", "1s", "--context", "east,west", "--config", o.file))
	ready, err := gateway.firstLine()
	if err != nil {
		t.Fatal(err)
	}
	words := strings.Fields(ready)
	address := words[len(words)-1]
	wantAuthority(t, address, east)
	move(t, east, west, "switch")
	wait.For(t, "the gateway to serve again", func() bool { return strings.Count(gateway.Stdout(), address) == 2 })
	wantAuthority(t, address, west)
	res := gateway.end(syscall.SIGTERM)
	if res.code != 0 {
		t.Errorf("the gateway exits with %d: %s", res.code, res.err)
	}
}

func wantAuthority(t *testing.T, address string, of *secureCluster) {
	t.Helper()
	authority, err := os.ReadFile(filepath.Join(of.admin, "ca.crt"))
	if err != nil {
		t.Fatal(err)
	}
	dialer := tls.Dialer{Config: &tls.Config{RootCAs: x509.NewCertPool()}}
	dialer.Config.RootCAs.AppendCertsFromPEM(authority)
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	conn, err := dialer.DialContext(ctx, "tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	_ = conn.Close() // the handshake has told all
}
