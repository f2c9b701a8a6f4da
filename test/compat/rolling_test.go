package compat

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// roll restarts the nodes with this checkout, one at a time, and runs load while each is away.
func (s *secured) roll(load func()) {
	for i, n := range s.nodes.Nodes {
		check(s.t, n.Stop())
		load()
		n.Program, n.Listen = head.btrlog, s.nodes.Addresses()[i]
		n.MustStart(s.t)
	}
}

// awaitNamed waits until the cluster's status names exactly these clients as lacking a right.
func (s *secured) awaitNamed(want ...string) {
	wait.Until(s.t, wait.Patience, func() string {
		status := s.try("", head.btrlog, "cluster status --credentials btrlog-ca/admin").stdout
		isMissing := func(name string) bool { return !strings.Contains(status, fmt.Sprintf("client %q lacks", name)) }
		if slices.ContainsFunc(want, isMissing) || strings.Count(status, "lacks the right mirror") != len(want) {
			return fmt.Sprintf("a status that names %v:\n%s", want, status)
		}
		return ""
	})
}

func (s *secured) tailOf(log string) int {
	var info struct{ Tail int }
	shown := s.run(head.btrlog, "log info --json --credentials btrlog-ca/admin "+log)
	check(s.t, json.Unmarshal([]byte(shown), &info))
	return info.Tail
}

// logLabelled finds a log by its mark. A topic's name is not in those of its logs, and the gateway
// has an empty topic of its own.
func (s *secured) logLabelled(label string) string {
	for line := range strings.Lines(s.run(head.btrlog, "log list --json --credentials btrlog-ca/admin")) {
		var log struct {
			Name string
			Mark struct{ Label string }
		}
		check(s.t, json.Unmarshal([]byte(line), &log))
		if log.Mark.Label == label {
			return log.Name
		}
	}
	s.t.Fatalf("no log has the label %q", label)
	return ""
}

// The steps are those of docs/UPGRADING.md and the changelog.
func TestARollingUpgradeWithCredentialsAGatewayAndAMirror(t *testing.T) {
	t.Parallel()
	home, far := newSecured(t).serve(last), newSecured(t).serve(last)
	gateway := home.gateway(last)
	home.run(last.btrlog, "cert issue --client copier --ops read --out copier")
	far.run(last.btrlog, "cert issue --client copier --ops admin --out copier")
	runMirror := "mirror run --scan-every 1s --takeover-after 1s --credentials copier --to-nodes " +
		strings.Join(far.nodes.Addresses(), ",") + " --to-credentials " + far.path("copier")
	mirror := home.start(last.btrlog, runMirror)

	home.with(everyRight).create(last, "", "steady")
	far.with("admin")
	writer, producer := home.start(last.btrlog, "log append steady"), head.program(t, "integrations/kafka", "kafka")
	topic, rounds := "", 0
	load := func() {
		input := lines(fmt.Sprint("round ", rounds), 2000)
		writer.send(input)
		home.want["steady"] += input
		topic += home.run(producer, fmt.Sprint("write ", rounds))
		rounds++
	}
	var partition string
	awaitCopies := func() {
		load()
		far.awaitProtected("steady", "kafka-catalog", partition)
		end := home.tailOf(partition)
		atLeast(t, 1, end, "records of the topic")
		wait.For(t, "the end of the topic in its copy", func() bool { return far.tailOf(partition) >= end })
	}
	revoke := func(name string) {
		home.run(head.btrlog, "cert issue --ops read --client "+name)
		home.run(head.btrlog, "cert revoke --credentials btrlog-ca/admin btrlog-ca/clients/"+name)
		shown := home.run(head.btrlog, "cert show --json btrlog-ca/clients/"+name)
		var certificate struct{ ID string }
		check(t, json.NewDecoder(strings.NewReader(shown)).Decode(&certificate))
		if policy := readFile(t, far.path("store/access.json")); !strings.Contains(policy, `"`+certificate.ID+`"`) {
			t.Errorf("the revocation of %s has not reached the copies: %s", certificate.ID, policy)
		}
	}
	load()
	partition = home.logLabelled("topic table, partition 0")

	t.Log("the nodes, beside the release's writer, gateway and mirror")
	home.roll(load)
	far.roll(load)
	awaitCopies()
	revoke("laptop")
	home.awaitNamed("copier")

	t.Log("the clients, and then the mirror's credential")
	check(t, writer.input.Close())
	check(t, writer.Wait())
	writer = home.start(head.btrlog, "log append steady")
	gateway.stop(syscall.SIGTERM)
	home.restartGateway(head)
	mirror.stop(syscall.SIGTERM)
	home.start(head.btrlog, runMirror)
	awaitCopies()
	home.run(head.btrlog, "cert issue --client copier --ops mirror --out copier --replace")
	home.awaitNamed()

	t.Log("level 7")
	for _, s := range []*secured{home, far} {
		s.run(head.btrlog, "cluster finalize --credentials btrlog-ca/admin")
	}
	if res := home.try("", head.btrlog, "log cat "+partition); !strings.Contains(res.stderr, "operation mirror") {
		t.Errorf("a client reads the topic's log with exit code %d: %s", res.code, res.stderr)
	}
	awaitCopies()
	revoke("phone")
	check(t, writer.input.Close())
	check(t, writer.Wait())
	home.readAll(head)
	home.prints(topic, producer, "read")
}
