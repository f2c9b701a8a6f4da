package e2e

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog/internal/testkit/recipe"
	"github.com/btrlog/btrlog/lab/rig/process"
)

// operator types the documentation's recipes. The store is a directory, because an accepted loss
// would otherwise wait five minutes for its listings.
type operator struct {
	*cluster
	dir string
}

const orders = "one\ntwo\nthree\n"

// shortWait keeps a recovery from waiting a third of the generous timeout for nodes that are gone.
const shortWait = "--wait 3s --gone"

// newOperator starts n1 to n3, and writes the log "orders".
func newOperator(t *testing.T, flushAge string) *operator {
	t.Parallel()
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Minute)
	o := &operator{dir: t.TempDir()}
	o.cluster = &cluster{t: t, ctx: ctx, storeURL: "file://" + o.dir + "/store"}
	t.Cleanup(cancel)
	o.up(1, 2, 3)
	o.run("btrlog log create orders --flush-age " + flushAge + "\nprintf '" + orders + "' | btrlog log append orders")
	return o
}

func (o *operator) command(script string) *exec.Cmd {
	cmd := exec.CommandContext(o.ctx, "bash", "-ec", script)
	o.prepare(cmd)
	return cmd
}

func (o *operator) prepare(cmd *exec.Cmd) {
	cmd.Dir = o.dir
	cmd.WaitDelay = time.Second
	cmd.Env = []string{
		"PATH=" + filepath.Dir(binary) + ":" + os.Getenv("PATH"), "BTRLOG_CONFIG=" + os.DevNull,
		"BTRLOG_STORE=" + o.storeURL, "BTRLOG_TIMEOUT=1m", "BTRLOG_NODE_SEGMENT_FILE=20MiB",
		"BTRLOG_NODE_PACK_EVERY=2s", process.AcceptUnsafe,
	}
}

// run runs a script, whose last command must succeed too.
func (o *operator) run(script string) string {
	o.t.Helper()
	var stderr strings.Builder
	cmd := o.command(script)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		o.t.Fatalf("%s\n%v: %s%s", script, err, out, &stderr)
	}
	return string(out)
}

func (o *operator) refused(script, reason string) {
	o.t.Helper()
	if out, err := o.command(script).CombinedOutput(); err == nil || !strings.Contains(string(out), reason) {
		o.t.Fatalf("%s\n%v, want a failure with %q: %s", script, err, reason, out)
	}
}

func (o *operator) node(number int) *nodeProcess {
	name := fmt.Sprint("n", number)
	i := slices.IndexFunc(o.nodes, func(n *nodeProcess) bool { return n.ID == name })
	if i < 0 {
		return o.add(name)
	}
	return o.nodes[i]
}

// up starts nodes with empty disks.
func (o *operator) up(numbers ...int) {
	o.t.Helper()
	for _, number := range numbers {
		o.launch(number, fmt.Sprintf("btrlog node --id n%d --dir %s", number, o.disk()))
	}
}

func (o *operator) disk() string {
	dir, err := os.MkdirTemp(o.dir, "disk")
	if err != nil {
		o.t.Fatal(err)
	}
	return dir
}

func (o *operator) launch(number int, line string) {
	o.t.Helper()
	n := o.node(number)
	n.Program = "bash"
	n.Args = []string{"-ec", "exec " + line + " --listen " + n.Listen}
	n.Prepare = o.prepare
	n.MustLaunch(o.t)
	// A node with an empty disk gets ready only through the recipe that follows.
	err := n.Await(o.ctx, "node "+n.ID+" to serve", func() bool {
		ready := n.status(o.ctx).Ready
		return ready == "ready" || strings.Contains(ready, "still names the node's former disk")
	})
	if err != nil {
		o.t.Fatal(err)
	}
}

func (o *operator) down(numbers ...int) {
	for _, number := range numbers {
		o.node(number).Kill()
	}
}

func (o *operator) awaitArchive() {
	o.await("the archive", func() bool { return o.node(1).archived(o.ctx, "orders") >= 3 })
}

// works checks that the log has its first records, takes a new one, and lives on the given nodes.
func (o *operator) works(nodes string) {
	o.t.Helper()
	for name := range strings.FieldsSeq(nodes) {
		o.awaitReady(o.node(int(name[1] - '0')))
	}
	if got := o.run("btrlog log cat --lines --to 3 orders"); got != orders {
		o.t.Fatalf("the log begins with %q", got)
	}
	o.run("echo more | btrlog log append orders")
	info, err := o.client().Info(o.ctx, "orders")
	var names []string
	for _, n := range info.Nodes {
		if !n.Replaced {
			names = append(names, n.Name)
		}
	}
	slices.Sort(names)
	if err != nil || strings.Join(names, " ") != nodes {
		o.t.Fatalf("the log is on %v (%v), want %s", names, err, nodes)
	}
}

func TestRecipesToAcceptALoss(t *testing.T) {
	o := newOperator(t, "1s")
	o.awaitArchive()
	firstCommands := recipe.Take(t, "docs/runbooks/accept-loss.md", "btrlog log info")
	o.run(firstCommands)
	o.down(2, 3)
	o.up(2, 3)
	o.refused("BTRLOG_TIMEOUT=3s "+strings.Split(firstCommands, "\n")[2], "unavailable")
	o.run(recipe.Take(t, "docs/runbooks/accept-loss.md", "n2,n3 orders", "--gone", shortWait))
	o.works("n1 n2 n3")
	o.up(4, 5)
	o.down(2, 3)
	o.run(recipe.Take(t, "docs/runbooks/accept-loss.md", "--node n2=n4", "--gone", shortWait))
	o.works("n1 n4 n5")
}

func TestRecipeToRestoreIntoANewCluster(t *testing.T) {
	o := newOperator(t, "1s")
	o.awaitArchive()
	o.down(1, 2, 3)
	o.run(recipe.Take(t, "docs/runbooks/restore-into-new-cluster.md", "archive verify",
		"s3://bucket/prefix", o.storeURL))
	for number := 4; number <= 6; number++ {
		o.launch(number, recipe.Take(t, "docs/runbooks/restore-into-new-cluster.md", "btrlog node --id",
			"n4", fmt.Sprint("n", number), "/var/lib/btrlog", o.disk(), "s3://bucket/prefix", o.storeURL))
	}
	o.run(recipe.Take(t, "docs/runbooks/restore-into-new-cluster.md", "--dry-run"))
	o.run(recipe.Take(t, "docs/runbooks/restore-into-new-cluster.md", "--accept-loss", "--gone", "--timeout 9s --gone"))
	for _, name := range []string{"n1", "n2", "n3"} {
		o.run(recipe.Take(t, "docs/runbooks/restore-into-new-cluster.md", "cluster retire", "n1", name))
	}
	o.works("n4 n5 n6")
}

func TestRecipesToReplaceANode(t *testing.T) {
	o := newOperator(t, "1h")
	o.down(3)
	o.up(3)
	o.run(recipe.Take(t, "docs/runbooks/node-lost.md", "replace n3 n3"))
	o.works("n1 n2 n3")

	o.up(4)
	o.down(3)
	retire := recipe.Take(t, "docs/OPERATIONS.md", "retire n3")
	o.refused(retire, "orders")
	o.run(recipe.Take(t, "docs/runbooks/node-lost.md", "replace n3 n4"))
	o.run(retire)
	o.works("n1 n2 n4")

	o.up(5)
	o.down(4)
	o.run(recipe.Take(t, "docs/runbooks/node-lost.md", "log replace orders", "n3=n4", "n4=n5"))
	o.works("n1 n2 n5")
}

func TestRecipesToDrainAndRetireANode(t *testing.T) {
	o := newOperator(t, "1h")
	o.up(4)
	o.run(recipe.Take(t, "docs/OPERATIONS.md", "drain n3"))
	o.works("n1 n2 n4")
	o.up(5)
	o.run(recipe.Take(t, "docs/runbooks/disk-failing.md", "drain n1"))
	o.works("n2 n4 n5")
	o.up(6)
	o.run(recipe.Take(t, "docs/KUBERNETES.md", "drain NODE", "NODE", "n2"))
	o.down(2)
	o.run(recipe.Take(t, "docs/KUBERNETES.md", "retire NODE", "NODE", "n2"))
	o.works("n4 n5 n6")

	o.run(recipe.Take(t, "docs/OPERATIONS.md", "--retain 100GiB"))
	info, err := o.client().Info(o.ctx, "orders")
	if err != nil || info.Options.RetainBytes != 100<<30 || info.Options.RetainAge != 168*time.Hour {
		t.Fatalf("the log has the options %+v, %v", info.Options, err)
	}
}

func TestRecipeToReplaceALeakedKey(t *testing.T) {
	o := newOperator(t, "1h")
	o.run("btrlog log delete --yes orders; btrlog key new old.keys; btrlog key new new.keys\n" +
		"export BTRLOG_KEY_FILE=old.keys; btrlog log create orders; printf '" + orders + "' | btrlog log append orders")
	o.refused(recipe.Take(t, "docs/SECURITY.md", "orders2", "old.keys", "new.keys", "orders2", "partial"), "key")
	o.refused("btrlog log info partial", "not found")
	o.run(recipe.Take(t, "docs/SECURITY.md", "orders2"))
	o.run(recipe.Take(t, "docs/SECURITY.md", "archive gc --yes"))
	if left := o.run("btrlog archive gc"); strings.Contains(left, "log deleted") {
		t.Errorf("the bucket still has records under the leaked key:\n%s", left)
	}
	if got := o.run("btrlog log cat --lines --key-file new.keys orders2"); got != orders {
		t.Fatalf("the copy has %q", got)
	}
	o.refused("btrlog log info orders", "not found")
}

func TestRecipesToTryADeletionAndToPreventIt(t *testing.T) {
	o := newOperator(t, "1s")
	plan := o.run(recipe.Take(t, "docs/OPERATIONS.md", "log trim --dry-run", "orders", "shop"))
	for _, want := range []string{"would trim LSN 1..50 of log shop", "would delete log shop"} {
		if !strings.Contains(plan, want) {
			t.Errorf("the dry runs do not say %q:\n%s", want, plan)
		}
	}
	if got := o.run("btrlog log cat --lines shop"); got != o.run("seq 100") {
		t.Errorf("after the dry runs, the log has %q", got)
	}

	steps := strings.Split(recipe.Take(t, "docs/OPERATIONS.md", "log protect --remove"), "\n")
	o.run(steps[0])
	o.refused("btrlog log delete --yes orders", "protect")
	o.works("n1 n2 n3")
	o.run(steps[1])
	o.run("btrlog log delete --yes orders")
}
