package mount_test

import (
	"flag"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/btrlog/btrlog/integrations/mount/internal/testbed"
	"github.com/btrlog/btrlog/internal/testkit/recipe"
	"github.com/btrlog/btrlog/internal/testkit/violation"
)

var (
	hosts     = flag.Int("hosts", 2, "number of hosts that TestDjango kills")
	transfers = flag.Int("transfers", 100, "number of transfers between two steps of TestDjango")
)

// djangoProject is what 'django-admin startproject' makes, with the application testdata/bank.
type djangoProject struct {
	t        *testing.T
	dir      string
	env      []string
	settings string // without the recipe's
}

func newDjangoProject(t *testing.T, c *testbed.Cluster) *djangoProject {
	if _, err := exec.LookPath("gunicorn"); err != nil {
		t.Fatalf("%v; integrations/mount/ci/test installs it", err)
	}
	c.Create("shopfs")
	home := testbed.TempDir(t)
	check(t, os.Symlink(testbed.Program(t), filepath.Join(home, "btrlog")))
	p := &djangoProject{t: t, dir: testbed.TempDir(t)}
	// Gunicorn puts a socket into one of these directories.
	p.env = append(c.Command().Env, "HOME="+home, "XDG_RUNTIME_DIR="+home, "PATH="+home+":"+os.Getenv("PATH"))
	p.env = append(p.env, "PYTHONDONTWRITEBYTECODE=") // Each process would compile Django again.
	t.Log(p.run("django-admin startproject shop . && django-admin --version && gunicorn --version"))
	check(t, os.CopyFS(filepath.Join(p.dir, "bank"), os.DirFS("testdata/bank")))
	settings, err := os.ReadFile(filepath.Join(p.dir, "shop/settings.py"))
	check(t, err)
	p.settings = string(settings) + "\nINSTALLED_APPS += ['bank']\nROOT_URLCONF = 'bank.urls'\n"
	p.write("shop/settings.py", p.settings)
	p.run("python manage.py makemigrations bank")
	return p
}

func (p *djangoProject) command(script string) *exec.Cmd {
	cmd := exec.Command("/bin/sh", "-ec", script)
	cmd.Dir = p.dir
	cmd.Env = p.env
	return cmd
}

func (p *djangoProject) run(script string) string {
	p.t.Helper()
	return testbed.Start(p.t, p.command(script)).Succeed()
}

func (p *djangoProject) write(name, text string) {
	check(p.t, os.WriteFile(filepath.Join(p.dir, name), []byte(text), 0o644))
}

var listening = regexp.MustCompile(`Listening at: (http://\S+)`)

// serve follows the recipe on a new host, which has a mount point and a cache of its own.
func (p *djangoProject) serve() (_ *testbed.Mount, url string) {
	t, dir := p.t, testbed.Mountpoint(p.t)
	p.write("shop/settings.py", p.settings+recipe.Take(t, guide, "django.db.backends", "/mnt/db", dir))
	script := recipe.Take(t, guide, "gunicorn --workers 3", "/mnt/db", dir, ":8000", ":0")
	m := testbed.StartMount(t, dir, p.command("exec "+script))
	check(t, m.Await(t.Context(), "gunicorn", func() bool { return listening.MatchString(m.Output()) }))
	return m, listening.FindStringSubmatch(m.Output())[1]
}

// migrate adds a column with a default, for which Django rebuilds the whole table.
func (p *djangoProject) migrate(column string) {
	models, err := os.ReadFile(filepath.Join(p.dir, "bank/models.py"))
	check(p.t, err)
	field := "    " + column + " = models.IntegerField(db_default=7, db_index=True)\n"
	p.write("bank/models.py", string(models)+field)
	out := p.run("python manage.py makemigrations bank && python manage.py migrate")
	if !strings.Contains(out, column+"... OK") {
		p.t.Fatalf("the migration was not applied:\n%s", out)
	}
}

// wantLedger checks the database of a host that has no load yet.
func wantLedger(t *testing.T, url string, ledger *bankLedger, column string) {
	t.Helper()
	got, err := askBank(http.MethodGet, url+"/audit")
	check(t, err)
	if !slices.Equal(got.Integrity, []string{"ok"}) || len(got.Wrong) > 0 || !slices.Contains(got.Columns, column) {
		t.Fatal(violation.Errorf(
			"integrity_check says %q, the accounts %v are wrong, and the columns %q should have %s",
			got.Integrity, got.Wrong, got.Columns, column))
	}
	lost := slices.DeleteFunc(slices.Clone(ledger.acknowledged), func(key int64) bool {
		_, found := slices.BinarySearch(got.Keys, key)
		return found
	})
	if len(lost) > 0 {
		t.Fatal(violation.Errorf("%d of %d acknowledged transfers are lost: %v",
			len(lost), len(ledger.acknowledged), lost))
	}
	t.Logf("all %d acknowledged transfers are among the %d in the database", len(ledger.acknowledged), len(got.Keys))
}

// killHost kills the daemon first, so that nothing which the workers still do can reach the log.
// The guard of --exec then kills them. The cache has no name, and so goes with the daemon.
func killHost(t *testing.T, m *testbed.Mount, workers []int) {
	m.Kill()
	for _, pid := range workers {
		await(t, "the end of a worker", func() bool {
			program, _ := os.Readlink(fmt.Sprintf("/proc/%d/exe", pid)) // A zombie has none either.
			return program == ""
		})
	}
}

// cutOff keeps the host's last writes from the log. The mount sends even unsynced writes at once,
// so a kill alone would hardly ever catch a commit that has returned too early.
func cutOff(t *testing.T, c *testbed.Cluster, m *testbed.Mount) {
	earlier := len(m.Output())
	for _, n := range c.Nodes {
		n.Kill()
	}
	await(t, "the lease to end", func() bool { return strings.Contains(m.Output()[earlier:], "lease has ended") })
}

func TestDjango(t *testing.T) {
	t.Parallel()
	c := testbed.NewCluster(t, testbed.TempDir(t))
	project := newDjangoProject(t, c)
	ledger := new(bankLedger)
	m, url := project.serve()
	for host := range *hosts {
		clients := startBankClients(t, url, ledger)
		t.Cleanup(func() { clients.endWith(m.Kill) })
		clients.advance(*transfers)
		m.Checkpoint() // The next host then needs both the object store and the log.
		column := fmt.Sprint("added", host)
		project.migrate(column)
		clients.advance(*transfers)
		await(t, "a commit of each worker", func() bool { return len(clients.workers()) >= 3 })
		if booted := strings.Count(m.Output(), "Booting worker"); booted != 3 {
			t.Fatalf("gunicorn has started %d workers, want 3", booted)
		}
		if host%2 == 1 {
			cutOff(t, c, m)
		}
		clients.endWith(func() { killHost(t, m, clients.workers()) })
		for i, n := range c.Nodes {
			if !n.Running() {
				c.StartNode(i)
			}
		}

		m, url = project.serve()
		wantLedger(t, url, ledger, column)
	}
	m.Stop()
}
