package test

import (
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/btrlog/btrlog/integrations/kafka/internal/lab"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

func (w *wire) heartbeat(m *kmsg.JoinGroupResponse) int16 {
	return w.ask(&kmsg.HeartbeatRequest{Group: "g", MemberID: m.MemberID,
		Generation: m.Generation}).(*kmsg.HeartbeatResponse).ErrorCode
}

func (w *wire) members() int {
	req := &kmsg.DescribeGroupsRequest{Groups: []string{"g"}}
	return len(w.ask(req).(*kmsg.DescribeGroupsResponse).Groups[0].Members)
}

func TestConcurrentJoinsForgetNoMember(t *testing.T) {
	l := startLocal(t)
	first := l.ask(join("g", "")).(*kmsg.JoinGroupResponse)
	var others []*wire
	for i := range 30 {
		others = append(others, dial(t, l.cfg.Listen))
		others[i].send(join("g", ""))
	}
	wait.For(t, "the joins", func() bool { return l.members() == 31 })
	code(t, "a heartbeat while others join", l.heartbeat(first), kerr.RebalanceInProgress)
	leader := l.ask(join("g", first.MemberID)).(*kmsg.JoinGroupResponse)
	equal(t, "the members in the leader's reply", len(leader.Members), 31)
	l.ask(assign("g", leader.MemberID, leader.Generation))
	all := []*kmsg.JoinGroupResponse{leader}
	for _, w := range others {
		all = append(all, w.reply(join("g", "")).(*kmsg.JoinGroupResponse))
	}
	l.restart()
	for _, m := range all {
		code(t, "a heartbeat after a restart", l.heartbeat(m), nil)
	}
	code(t, "a heartbeat of an old generation", l.heartbeat(first), kerr.IllegalGeneration)
}

func TestASilentMemberIsDroppedAndCannotCommit(t *testing.T) {
	l := startLocal(t)
	req := join("g", "")
	l.create("t", 1)
	req.SessionTimeoutMillis = 6000
	silent := l.ask(req).(*kmsg.JoinGroupResponse)
	l.ask(assign("g", silent.MemberID, silent.Generation))
	l.restart()
	next := l.ask(join("g", "")).(*kmsg.JoinGroupResponse)
	if len(next.Members) != 1 || next.Generation <= silent.Generation {
		t.Fatalf("the group has %d members in generation %d; want only the new one, in a generation after %d",
			len(next.Members), next.Generation, silent.Generation)
	}
	late := commit("g", "t", 1, "")
	late.MemberID = silent.MemberID
	late.Generation = silent.Generation
	code(t, "a commit of the dropped member", l.commit(late), kerr.UnknownMemberID)
}

func TestOffsetsAndTheirNotesSurviveSnapshots(t *testing.T) {
	l := startLocal(t)
	note := strings.Repeat("ü", 2000)
	for _, topic := range []string{"idle", "busy"} {
		l.create(topic, 1)
		code(t, "the first commit", l.commit(commit("a/b c", topic, 7, "first")), nil)
	}
	for i := range int64(200) {
		code(t, "a commit with a long note", l.commit(commit("a/b c", "busy", i, note)), nil)
	}
	client := l.nodes.Client()
	wait.For(t, "a trim", func() (trimmed bool) {
		for log, err := range client.Logs(t.Context(), "kafka-groups-") {
			trimmed = trimmed || must(log, err).TrimBefore > 1
		}
		return trimmed
	})
	l.restart()
	idle := l.committed("a/b c", "idle")
	busy := l.committed("a/b c", "busy")
	equal(t, "the idle topic's offset", idle.Offset, 7)
	equal(t, "the idle topic's note", *idle.Metadata, "first")
	equal(t, "the busy topic's offset", busy.Offset, 199)
	equal(t, "the busy topic's note", *busy.Metadata, note)
}

func TestAStaticMemberOutlastsARebalanceThatItMisses(t *testing.T) {
	l := startLocal(t)
	static := join("g", "")
	static.Version = 5
	static.InstanceID = new("slow")
	static.RebalanceTimeoutMillis = 300
	slow := l.ask(static).(*kmsg.JoinGroupResponse)
	l.ask(assign("g", slow.MemberID, slow.Generation))
	dynamic := join("g", "")
	dynamic.RebalanceTimeoutMillis = 300
	next := l.ask(dynamic).(*kmsg.JoinGroupResponse)
	equal(t, "the members of the next generation", len(next.Members), 2)
	equal(t, "its leader", next.LeaderID, next.MemberID)
	assignment := assign("g", next.MemberID, next.Generation)
	assignment.GroupAssignment[0].MemberID = slow.MemberID
	l.ask(assignment)

	static.MemberID = slow.MemberID
	back := l.ask(static).(*kmsg.JoinGroupResponse)
	equal(t, "the generation when it is back", back.Generation, next.Generation)
	kept := l.ask(assign("g", back.MemberID, back.Generation)).(*kmsg.SyncGroupResponse)
	equal(t, "its assignment", string(kept.MemberAssignment), "all")
}

func TestSyncGroupGetsNoFatalCodeForAQuota(t *testing.T) {
	d := startDev(t, "--kafka --secure")
	d.run("btrlog tenant set acme --bytes 1000 --logs 1")
	w := d.login("app", "--tenant acme")
	big := lab.NewTopic("acme.t", 2)
	big.ValidateOnly = true
	awaitCode(t, "the quota's arrival", kerr.PolicyViolation, func() int16 {
		return w.ask(big).(*kmsg.CreateTopicsResponse).Topics[0].ErrorCode
	})
	w.create("acme.t", 1)
	member := w.ask(join("acme.g", "")).(*kmsg.JoinGroupResponse)
	w.produce("acme.t", batchOf(strings.Repeat("x", 500_000)))
	r := w.ask(assign("acme.g", member.MemberID, member.Generation)).(*kmsg.SyncGroupResponse)
	code(t, "SyncGroup while the tenant is in debt", r.ErrorCode, kerr.RebalanceInProgress)
}

func get(t *testing.T, client *http.Client, url, token string) string {
	req := must(http.NewRequestWithContext(cluster.Patient(t), "GET", url, nil))
	if token != "" {
		req.Header.Set("Authorization", "Bearer "+token)
	}
	r := must(client.Do(req))
	defer func() { _ = r.Body.Close() }()
	return r.Status + "\n" + string(must(io.ReadAll(r.Body)))
}

func TestLagIsKnownWhoeverLeadsThePartition(t *testing.T) {
	f := startFleet(t, 2)
	f.dial(int(f.dial(0).describe("spread").Partitions[0].Leader)).produce("spread", batchOf("a", "b", "c", "d"))
	for i, g := range f.gateways {
		group := f.groupAt(i)
		code(t, "committing an offset", f.dial(i).commit(commit(group, "spread", 1, "")), nil)
		contains(t, get(t, http.DefaultClient, "http://"+g.Metrics+"/metrics", ""), "btrlog_kafka_gateways 2\n",
			`btrlog_kafka_consumer_lag{group="`+group+`",topic="spread",partition="0"} 3`)
	}
}
