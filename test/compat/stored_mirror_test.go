package compat

import (
	"context"
	"encoding/json"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/objstore"
)

// setRole gives a log the role that a killed switch of a release leaves. It changes no other
// byte of that release's record.
func (s *secured) setRole(name string, role map[string]any) {
	key := "logs/" + name + ".json"
	body, _, err := objstore.ReadAll(context.Background(), s.store, key, 1<<20)
	check(s.t, err)
	var record map[string]json.RawMessage
	check(s.t, json.Unmarshal(body, &record))
	record["format"] = json.RawMessage("6")
	record["role"], err = json.Marshal(role)
	check(s.t, err)
	body, err = json.Marshal(record)
	check(s.t, err)
	_, err = s.store.Put(context.Background(), key, body, nil, objstore.Always())
	check(s.t, err)
}

func (s *secured) clusterID() string {
	body, _, err := objstore.ReadAll(context.Background(), s.store, "cluster.json", 1<<20)
	check(s.t, err)
	var record struct {
		ID string `json:"cluster_id"`
	}
	check(s.t, json.Unmarshal(body, &record))
	return record.ID
}

// awaitProtected fails the test if a log is ever in a state that would raise an alert.
func (s *secured) awaitProtected(names ...string) {
	wait.Until(s.t, wait.Patience, func() string {
		res := s.try("", head.btrlog, "mirror status --check "+strings.Join(names, " "))
		if slices.ContainsFunc([]string{"diverged", "stray", "split"}, func(state string) bool {
			return strings.Contains(res.stdout, state)
		}) {
			s.t.Fatal(res.stdout)
		}
		if res.code != 0 {
			return res.stdout + res.stderr
		}
		return ""
	})
}

// withoutProofs is the release whose mirror does not prove its copies.
const withoutProofs = "0.4.0"

// The last release's nodes stay, and must keep the notes of this checkout's mirror. An earlier
// release only leaves its data.
func TestCopiesAndRolesOfARelease(t *testing.T) {
	eachReleaseWith(t, "integrations/mirror", continueCopiesAndRoles)
}

func continueCopiesAndRoles(t *testing.T, old *tree) {
	home, far := newSecuredBy(t, old), newSecuredBy(t, old)
	home.serve(old).with(everyRight)
	far.serve(old).with(everyRight)
	far.want = home.want
	towards := func(s *secured) string {
		return " --to-nodes " + strings.Join(s.nodes.Addresses(), ",") + " --to-credentials " + s.holder(everyRight)
	}
	names := []string{"copied", "moved", "sealed", "promoting", "cancelled"}
	home.create(old, "", names...)
	home.add(old, 300, names...)
	const run = "mirror run --both-ways --scan-every 1s --takeover-after 1s"
	mirror := home.start(old.btrlog, run+towards(far))
	wait.For(t, "the copies", func() bool {
		if old.version == withoutProofs {
			return strings.Count(far.try("", old.btrlog, "mirror status").stdout, "s  -\n") == len(names)
		}
		return far.try("", old.btrlog, "mirror status --check "+strings.Join(names, " ")).code == 0
	})
	mirror.stop(syscall.SIGKILL)

	home.run(old.btrlog, "mirror switch moved"+towards(far))
	home.add(old, 7, "copied", "sealed", "cancelled")
	for _, name := range []string{"sealed", "promoting", "cancelled"} {
		home.setRole(name, map[string]any{"kind": "sealed", "term": 1, "cluster": far.clusterID(), "home": "far"})
	}
	far.setRole("promoting", map[string]any{"kind": "promoting", "term": 1, "shared": 300, "next": 301})

	if old != last {
		old = head
		home.upgrade(withCredentials)
		far.upgrade(withCredentials)
	}
	home.run(head.btrlog, "mirror switch --cancel cancelled"+towards(far))
	home.run(head.btrlog, "mirror switch sealed promoting"+towards(far))
	mirror = home.start(head.btrlog, run+towards(far))
	home.add(old, 5, "copied", "cancelled")
	far.add(old, 5, "moved", "sealed", "promoting")
	far.awaitProtected("copied", "cancelled")
	home.awaitProtected("moved", "sealed", "promoting")
	mirror.stop(syscall.SIGTERM)

	// The release goes on with what this one has left.
	notes := len(far.keys("copies/", "note.json"))
	far.run(old.btrlog, "archive gc --yes --store "+far.nodes.StoreURL())
	if now := len(far.keys("copies/", "note.json")); notes == 0 || now != notes {
		t.Errorf("of %d notes, the release has kept %d", notes, now)
	}
	home.run(old.btrlog, "mirror switch copied cancelled"+towards(far))
	far.readAll(old)
	far.readAll(head)
}
