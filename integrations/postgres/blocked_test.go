package postgres

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/btrlog/btrlog/integrations/postgres/internal/pgtest"
	"github.com/btrlog/btrlog/internal/node"
)

// site lets a testbed use the helpers that run Doctor and the commands.
func (b *testbed) site() *site {
	return &site{t: b.T, db: b.db, cluster: b.nodes, client: b.client, source: Source{DSN: b.db.DSN(), Log: testbedLog}}
}

// leadsWith waits until the first line of a command's output matches a pattern.
func (s *site) leadsWith(command, pattern string, code int) {
	s.t.Helper()
	var out string
	err := pgtest.Poll(s.t.Context(), pattern, func() (bool, error) {
		var got int
		out, _, got = s.cluster.Run("pg", command, "--timeout=1m", "--log", s.source.Log, s.source.DSN)
		return got == code && regexp.MustCompile("^"+pattern).MatchString(out), nil
	})
	if err != nil {
		s.t.Fatalf("%v; got:\n%s", err, out)
	}
}

func TestCommitsBlockedByTheOnlyReceiverAreReported(t *testing.T) {
	t.Parallel()
	b := newTestbed(t)
	s := b.site()
	client, links := b.nodes.LinkedClient()
	r := b.run(client, ReceiverConfig{}).awaitState(Streaming)
	b.verify(b.db)
	for _, link := range links {
		link.CutTCP()
	}
	b.write(b.db, 300<<10)
	commit := b.beginCommit(b.db, "on")
	s.leadsWith("doctor", `problem +commits on .*commits are blocked \(1 waiting\).*the nodes do not hear from it.*`+
		`\n +fix: start a receiver on another host`, 9)
	s.leadsWith("status", "BLOCKED +commits are blocked", 0)
	r.awaitProblem("waiting")
	s.source.DSN += b.plainRole() // This role cannot see the waiting session.
	s.finds("problem commits: commits are blocked")
	for _, link := range links {
		link.Mend()
	}
	b.check(commit())
	s.finds("!problem commits")
	r.await("the problem to clear", func(s ReceiverStats) bool { return s.Problem == "" })
}

func TestCommitsBlockedByFullNodesAreReported(t *testing.T) {
	t.Parallel()
	const budget = 12 << 20
	b := newTestbed(t, func(c *node.Config) { c.DiskBudgetBytes = budget })
	b.receive(b.db.Port)
	b.nodes.Store.Fail(func(op, key string) bool { return op == "put" && strings.HasPrefix(key, "arch/") })
	b.write(b.db, budget+4<<20)
	b.site().finds("problem commits: commits are blocked.*the nodes hear from it.*full.*btrlog cluster status")
}

func TestCommitsBlockedByAnotherStandbyAreReported(t *testing.T) {
	t.Parallel()
	b := newTestbed(t)
	s := b.site()
	b.receive(b.db.Port)
	b.verify(b.db)
	b.beginCommit(b.db, "remote_apply")
	s.finds("problem commits: commits are blocked.*the log has their WAL.*remote_apply")
	s.streamAs("frozen")
	b.db.Set("synchronous_standby_names", "2 (btrlog, frozen)")
	b.beginCommit(b.db, "on")
	s.finds(`problem commits: commits are blocked.*"frozen", although the log has their WAL`)
}

func TestDoctorNamesTheCallersProblemAsTheCause(t *testing.T) {
	t.Parallel()
	b := newTestbed(t)
	client, links := b.nodes.LinkedClient()
	b.run(client, ReceiverConfig{})
	b.verify(b.db)
	for _, link := range links {
		link.Cut()
	}
	b.beginCommit(b.db, "on")
	given := []Finding{{Severity: Warning, Message: "a risk"}, {Severity: Problem, Message: "a cause", Fix: "a step"}}
	pgtest.Eventually(t, "the cause to lead", func() bool {
		got, err := DoctorWith(b.ctx(), b.client, b.site().source, given)
		b.check(err)
		return strings.HasSuffix(got[0].Message, "of WAL; a cause") && got[0].Fix == "a step" &&
			slices.Contains(got, given[0]) && slices.Contains(got, given[1])
	})
}
