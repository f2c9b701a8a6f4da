package compat

import (
	"strings"
	"testing"

	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// The CA, certificates, tokens, revocations, quotas and audit logs of a release stay in force.
func TestStoredCredentials(t *testing.T) {
	eachReleaseWith(t, "docs/SECURITY.md", func(t *testing.T, old *tree) {
		const flags = "--credentials btrlog-ca/nodes/NODE"
		l := newLogs(t)
		l.run(old.btrlog, "cert init")
		l.run(old.btrlog, "cert issue --node n1 --node n2 --node n3")
		for _, holder := range []string{"valid", "revoked"} {
			l.run(old.btrlog, "cert issue --tenant acme --client "+holder+" --out "+holder+"-cert")
			l.run(old.btrlog, "token issue --tenant acme "+holder+" --out "+holder+"-token")
		}
		l.up(old, flags)
		l.env = append(l.env, "BTRLOG_CREDENTIALS=btrlog-ca/admin")
		l.create(old, "", "acme.orders", "other.orders")
		l.add(old, 100, "acme.orders", "other.orders")
		l.run(old.btrlog, "tenant set acme --appends 20000 --bytes 50MiB --logs 100")
		l.run(old.btrlog, "cert revoke revoked-cert --reason lost")
		l.run(old.btrlog, "token revoke revoked-token --reason lost")
		var audit string
		wait.For(l.t, "both creations in the audit log", func() bool {
			audit = l.run(old.btrlog, "audit --json --action create")
			return strings.Count(audit, "\n") >= 2
		})
		shown := map[string]string{"audit --json --action create": audit}
		for _, line := range []string{"tenant show --json", "cert revoke --list --json", "token revoke --list --json",
			"cert show --json valid-cert", "token inspect --json valid-token"} {
			shown[line] = l.run(old.btrlog, line)
		}

		l.upgrade(flags)
		for line, want := range shown {
			keepsValues(t, line, want, l.run(head.btrlog, line))
		}
		l.readAll(head)
		l.run(head.btrlog, "cert issue --tenant acme --client later --out later-cert")
		l.run(head.btrlog, "token issue --tenant acme later --out later-token")
		for _, holder := range []string{"valid-cert", "valid-token", "later-cert", "later-token"} {
			l.prints(l.want["acme.orders"], head.btrlog, "log cat --lines acme.orders --credentials "+holder)
			l.refuses("log cat other.orders --credentials "+holder, "denied")
		}
		for _, holder := range []string{"revoked-cert", "revoked-token"} {
			l.refuses("log cat acme.orders --credentials "+holder, "revoked")
		}
	})
}

// refuses checks that a command of this checkout fails for a reason, and prints nothing.
func (s *shell) refuses(line, reason string) {
	s.t.Helper()
	if r := s.try("", head.btrlog, line); r.code == 0 || r.stdout != "" || !strings.Contains(r.stderr, reason) {
		s.t.Errorf("%s: exit code %d, %d bytes, %q; want a refusal with %q",
			line, r.code, len(r.stdout), r.stderr, reason)
	}
}

func TestStoredEncryptedLogs(t *testing.T) {
	eachReleaseWith(t, "docs/ENCRYPTION.md", func(t *testing.T, old *tree) {
		l := newLogs(t)
		l.up(old, "")
		l.run(old.btrlog, "key new team.keys")
		l.run(old.btrlog, "key new other.keys")
		l.env = append(l.env, "BTRLOG_KEY_FILE=team.keys")
		l.create(old, "--segment 64KiB --flush-age 1s", "archived")
		l.create(old, "--flush-age -1s", "nodes-only")
		l.add(old, 2000, "archived", "nodes-only")
		l.run(old.btrlog, "key rotate team.keys")
		l.addLarge(old, 1<<20, "archived")
		l.awaitArchive(old, "archived")
		l.abandon(old, "nodes-only")
		l.run(old.btrlog, "log export --output whole.export archived")
		exported := l.run(old.btrlog, "log export --read whole.export")

		l.upgrade("")
		l.readAll(head)
		l.prints(exported, head.btrlog, "log export --read whole.export")
		l.refuses("log cat --key-file other.keys archived", "key")
		l.run(head.btrlog, "key rotate team.keys") // this one only prepares
		l.run(head.btrlog, "key rotate team.keys")
		l.add(head, 100, "archived", "nodes-only")
		l.readAll(head)
		l.run(head.btrlog, "archive verify --deep")
	})
}
