package test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/btrlog/btrlog/internal/testkit/build"
	"github.com/btrlog/btrlog/internal/testkit/recipe"
)

const guide = "integrations/streams/README.md"

func TestTheManualsExamples(t *testing.T) {
	n := startNodes(t)
	const verify = "btrlog proof verify --public-key audit.key.pub --checkpoint "
	for _, step := range [][2]string{
		{recipe.Take(t, guide, "btrlog group create"), "\torders\t3\tcake 7\n"},
		{recipe.Take(t, "docs/OWNERS.md", "btrlog log release"), "log payments: hold audit of"},
		{recipe.Take(t, guide, "import duckdb"), "[(1, 'tea 4'), (2, '# a note'), (3, 'cake 7')]"},
		{recipe.Take(t, guide, "GOOS=wasip1", "integrations/", must(build.Root())(t)+"/integrations/"),
			`"tea *","base64":null}` + "\n" + `{"lsn":3,`},
		{"! btrlog export --to masked --format jsonl orders 2>&1", "with and without a filter"},
		{"! btrlog export --to lake shop 2>&1", "it is a group"},
		{"! btrlog log append shop <<<oops 2>&1", "is a group"},
		{recipe.Take(t, guide, "btrlog proof key"), "LSN 3 of log orders is as signed"},
		{`{ printf '\xef\xbb\xbf'; sed 's/$/\r/' orders.checkpoint; echo; } >mailed; ` + verify + "mailed",
			"is as signed"},
		{"sed s/Y2Fr/Y2Fs/ cake.json >forged; ! " + verify + "mailed --record forged 2>&1", "not what was signed"},
		{"! btrlog log delete --yes orders 2>&1", "--despite holds"},
		{"btrlog group leave shop payments; btrlog group trim shop --before 5; btrlog log delete --yes payments",
			"left"},
		{"btrlog group delete --yes shop; btrlog log trim orders --before 3; ! " + verify + "mailed",
			"LSNs 1 to 2 are missing"},
		{"seq 3 | btrlog log append orders; btrlog export --to lake --hold lake orders; " +
			"btrlog log trim orders --before 6; ! btrlog proof sign --key audit.key orders 2>&1", "--restart-at-gap 4"},
		{"btrlog proof sign --key audit.key --restart-at-gap 4 orders; " + verify + "orders.checkpoint",
			"1 record, up to LSN 6"},
		{verify + "orders.checkpoint.1-3 --record cake.json", "is as signed"},
		{"btrlog log info orders; btrlog log delete --yes --despite holds orders", "lake keeps 0 records from LSN 7"},
	} {
		cmd := exec.Command("bash", "-euo", "pipefail", "-c", step[0])
		cmd.Dir = n.Dir
		cmd.Env = append(n.command("").Env, "CGO_ENABLED=0", "PATH="+filepath.Dir(n.Program)+":"+os.Getenv("PATH"))
		if out := run(t, cmd); !strings.Contains(out, step[1]) {
			t.Fatalf("want %q in:\n%s", step[1], out)
		}
	}
}
