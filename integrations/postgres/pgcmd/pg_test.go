//go:build !nopg

package pgcmd

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog/integrations/postgres"
	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/cli"
	"github.com/btrlog/btrlog/internal/cli/ca"
)

// The tests that need a server are in integrations/postgres.

func init() {
	cli.NewTree = func() *cobra.Command {
		root := cli.BareRoot()
		root.AddCommand(Command())
		cli.ReadAllAsTyped(root)
		return root
	}
}

func runPG(ctx context.Context, args []string, stdin io.Reader, stdout, stderr io.Writer) int {
	return Execute(ctx, cli.NewTree(), args, stdin, stdout, stderr)
}

func wantPGUsageError(t *testing.T, want string, args ...string) {
	t.Helper()
	var out strings.Builder
	code := runPG(t.Context(), append([]string{"pg", "--nodes=127.0.0.1:1"}, args...), nil, &out, &out)
	if code != cli.ExitUsage || !strings.Contains(out.String(), want) || strings.Contains(out.String(), "secret") {
		t.Errorf("%q: exit code %d, %q; want a usage error with %q and no secret", args, code, &out, want)
	}
}

func TestPGRefusesPasswordsInArguments(t *testing.T) {
	for _, command := range []string{"init", "run", "doctor", "status", "backup"} {
		for _, dsn := range []string{
			"password=secret", "host=a password = 'secret'", "host='a'password=secret", "sslpassword=secret",
			"postgres://u:secret@a/d", "postgresql://a/d?sslmode=require&password=secret",
			"postgres://u@srv:secret@a", "postgres://u@srv:secret?@a",
		} {
			wantPGUsageError(t, "contains a password", command, dsn)
		}
		wantPGUsageError(t, "contains a password", command, "host=a", "password=secret")
		wantPGUsageError(t, "DSN is empty", command, "")
	}
	for _, dsn := range []string{
		"postgres://u@a:1?user=u@srv", "postgres://u@a:1,b:2/d", "passfile=/password user=password",
		"postgres://[::1]:1",
	} {
		if err := optionalDSN(nil, []string{dsn}); err != nil {
			t.Errorf("%s: %v", dsn, err)
		}
	}
}

func TestPGChecksArgumentsBeforeConnecting(t *testing.T) {
	wantPGUsageError(t, "use UTC, an offset", "restore", t.TempDir(), "--to=2020-01-31 12:00 CET")
	wantPGUsageError(t, "is in the future", "restore", t.TempDir(), "--to=2999-01-31 12:00 Europe/Berlin")
	wantPGUsageError(t, "role name", "init", "--role=a b")
	wantPGUsageError(t, "slot name", "doctor", "--slot=A")
	wantPGUsageError(t, "port", "status", "port=x")
	wantPGUsageError(t, "standby name", "run", "--name=*")
	wantPGUsageError(t, "minimum", "run", "--takeover-after=1ms")
	wantPGUsageError(t, "'any'", "run", "--accept-timeline=0")
	wantPGUsageError(t, "missing port", "run", "--metrics=4470")
	wantPGUsageError(t, "belongs in the file", "run", "--servers=x", "--accept-timeline=2")
	path := filepath.Join(t.TempDir(), "servers")
	for text, want := range map[string]string{
		"# nothing":                   "lists no server",
		"\nhost=a user=b":             "servers:2: the line must",
		"a --accept-gaps":             "the line must",
		"a host=a --slot=x":           "the line must",
		"a --nope host=a":             "unknown flag",
		"a password=secret":           "passfile=",
		"a host=a\na host=b":          `log "a" is listed twice`,
		"a host=a,b\nb host=b":        `slot "btrlog" on b:`,
		"a host=a\nb --slot=x host=a": `standby name "btrlog" on a:`,
	} {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		wantPGUsageError(t, want, "run", "--servers", path)
	}
}

func TestPGServerLineOverridesDefaults(t *testing.T) {
	got, err := parseServerLine("a\t--slot=x --accept-timeline=3  host=h user='b  c'",
		postgres.ReceiverConfig{Slot: "s", Name: "n", AcceptAnyTimeline: true})
	want := postgres.ReceiverConfig{Log: "a", DSN: "host=h user='b  c'", Slot: "x", Name: "n", AcceptTimeline: 3}
	if err != nil || got != want {
		t.Errorf("got %+v, %v; want %+v", got, err, want)
	}
}

func TestPGRunStopsCleanlyWhileConnecting(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if code := runPG(ctx, []string{"pg", "run", "--nodes=127.0.0.1:1"}, nil, io.Discard,
		t.Output()); code != cli.ExitOK {
		t.Errorf("exit code %d", code)
	}
}

// writeToken makes dir the credentials directory of a client with a token.
func writeToken(t *testing.T, dir string) {
	t.Helper()
	bundle, _, errCA := auth.NewAuthority("test", time.Now(), time.Hour)
	_, private, errNew := auth.NewTokenKey()
	key, errKey := auth.ParseTokenKey(private)
	if err := errors.Join(errCA, errNew, errKey); err != nil {
		t.Fatal(err)
	}
	token, err := auth.SignToken(key, "pg", auth.DefaultAudience, auth.Grant{Ops: auth.Admin}, time.Now(), time.Hour)
	if err == nil {
		err = ca.WriteFiles(dir, ca.Secret(auth.CAFile, bundle), ca.Secret(auth.TokenFile, []byte(token)))
	}
	if err != nil {
		t.Fatal(err)
	}
}

// The server runs restore_command in its own directory, and without the user's environment.
func TestPGCommandsCarryCredentials(t *testing.T) {
	t.Chdir(t.TempDir())
	writeToken(t, "pg")
	t.Setenv(cli.EnvConfig, os.DevNull)
	t.Setenv(cli.Variable("token-file"), "pg/token")
	o := pgRestoreOptions{walSource: walSource{pgOptions: &pgOptions{log: "acme.wal"}}}
	cmd := &cobra.Command{}
	o.Connection.Flags(cmd)
	for _, name := range []string{"log", "slot", "name"} {
		cmd.Flags().String(name, "", "")
	}
	if err := errors.Join(cmd.ParseFlags([]string{"--credentials=pg"}), cli.ApplySettings(cmd)); err != nil {
		t.Fatal(err)
	}
	words, err := o.restoreCommand(cmd, postgres.WALOptions{})
	if want := "--credentials=" + cli.Absolute("pg") + " --token-file=" + cli.Absolute("pg/token"); err != nil ||
		!strings.Contains(strings.Join(words, " "), want) {
		t.Errorf("restore_command is %q, %v; want %s", words, err, want)
	}
	if want := []string{cli.Absolute("pg/ca.crt"), cli.Absolute("pg/token")}; !slices.Equal(o.Paths(), want) {
		t.Errorf("the server must read %q, not %q", want, o.Paths())
	}
	var out strings.Builder
	cmd.SetOut(&out)
	o.printNextStep(cmd, postgres.RestorePlan{}, 2)
	text := out.String() + initSteps(cmd, o.pgOptions, "host=db1 user=postgres", &postgres.InitResult{})
	if n := strings.Count(text, " --credentials pg"); n != 5 {
		t.Errorf("%d of 5 suggested commands have the credentials:\n%s", n, text)
	}
}

func TestARestoreFromACopyAdvisesNoReceiver(t *testing.T) {
	var out strings.Builder
	cmd, options := commandWithOptions()
	cmd.SetOut(&out)
	o := pgRestoreOptions{walSource: walSource{pgOptions: options}, isCopy: true}
	o.printNextStep(cmd, postgres.RestorePlan{}, 2)
	if text := out.String(); strings.Contains(text, "pg run") || !strings.Contains(text, "mirror promote") {
		t.Errorf("the advice is:\n%s", text)
	}
}
