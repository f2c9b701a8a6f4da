package test

import (
	"encoding/json"
	"fmt"
	"hash/crc32"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/kafka"
	"github.com/btrlog/btrlog/integrations/kafka/internal/catalog"
	"github.com/btrlog/btrlog/integrations/kafka/internal/table"
	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/auth/audit"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/testport"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// audited returns the Kafka actions that pass the filters, without their prefix.
func (d *dev) audited(filters string) string {
	var actions []string
	for line := range strings.Lines(d.run("btrlog audit --json " + filters)) {
		var e audit.Event
		cluster.Must(d.t, json.Unmarshal([]byte(line), &e))
		if action, ok := strings.CutPrefix(e.Action, audit.KafkaPrefix); ok {
			if e.Failure != "" {
				action = "failed"
			}
			actions = append(actions, action)
		}
	}
	return strings.Join(actions, " ")
}

func TestEveryChangeIsAudited(t *testing.T) {
	d := startDev(t, "--secure")
	gateway := d.serveGateway("")
	w := d.scram("billing", d.run("btrlog kafka user add billing --tenant acme"))
	const topic, group = "acme.t", "acme.g"
	w.create(topic, 1, "retention.ms=5000000")
	code(t, "creating it again", w.tryCreate(topic, 1), kerr.TopicAlreadyExists)
	w.produce(topic, batchOf("a", "b"))
	w.ask(alter(topic, "retention.ms", "7000000"))
	w.ask(&kmsg.CreatePartitionsRequest{Topics: []kmsg.CreatePartitionsRequestTopic{{Topic: topic, Count: 2}}})
	w.ask(deleteRecords(topic, 1))
	w.ask(deleteRecords(topic, 99))
	code(t, "a commit", w.commit(commit(group, topic, 1, "")), nil)
	w.ask(&kmsg.OffsetDeleteRequest{Group: group, Topics: []kmsg.OffsetDeleteRequestTopic{{Topic: topic,
		Partitions: []kmsg.OffsetDeleteRequestTopicPartition{{Partition: 1}}}}})
	w.ask(&kmsg.DeleteGroupsRequest{Groups: []string{group}})
	w.ask(deleteTopic(topic))
	d.login("root", "--ops admin").ask(&kmsg.AlterUserSCRAMCredentialsRequest{
		Deletions: []kmsg.AlterUserSCRAMCredentialsRequestDeletion{{Name: "billing", Mechanism: 2}}})
	d.run("btrlog kafka user grant billing --tenant acme --ops read")

	cluster.Must(t, gateway.Stop()) // or its sweep of the deleted topic may take the catalog
	const epoch = "btrlog log info --json kafka-catalog | grep -o '\"epoch\": *[0-9]*'"
	before := d.run(epoch)
	contains(t, d.run("btrlog kafka user delete --dry-run billing"), "would delete", "billing", "read")
	contains(t, d.run("btrlog kafka user delete --dry-run --json billing"), `{"action":"delete","name":"billing",`)
	contains(t, d.run("! btrlog kafka user delete --dry-run nobody 2>&1"), "no such user")
	contains(t, d.run("! btrlog kafka user delete nobody 2>&1"), "no such user")
	equal(t, "the catalog's epoch after dry runs and a refusal", d.run(epoch), before)
	d.run("btrlog kafka user delete billing")

	const onTopic = "create-topic change-topic change-topic delete-records delete-records failed"
	const byLogin = onTopic + " delete-offsets delete-group delete-topic"
	const all = "add-user " + byLogin + " change-user change-user delete-user"
	for filters, want := range map[string]string{
		"--log kafka-catalog":         all,
		"--subject billing":           all,
		"--tenant acme":               byLogin,
		"--log " + topic:              onTopic + " delete-topic",
		"--log " + group:              "delete-offsets delete-group",
		"--subject root":              "change-user",
		"--action kafka-delete-group": "delete-group",
	} {
		equal(t, "the actions with "+filters, d.audited(filters), want)
	}

	d.serveGateway("")
	admin := d.login("operator", "--ops admin")
	admin.create("t", 1)
	admin.addACLs("shop allow read topic t")
	admin.ask(alterGroup("g", "consumer.session.timeout.ms", "9000"))
	x := admin.transactor("x")
	x.write("t", "a")
	admin.forceAbort(x, "t")
	const byAdmin = "create-topic change-acls change-group abort-transaction"
	equal(t, "the actions of an administrator", d.audited("--subject operator"), byAdmin)

	caused := strings.Fields(all + " " + byAdmin)
	for _, action := range audit.Actions {
		if name, ok := strings.CutPrefix(action, audit.KafkaPrefix); ok && !slices.Contains(caused, name) {
			t.Errorf("nothing has caused the action %s", action)
		}
	}
	contains(t, d.run("btrlog audit --log kafka-catalog"),
		"user billing; read,append,create,trim,delete on topics and groups named acme.*",
		"topic acme.t; retention.ms=7000000; asked by billing")
}

func TestPartitionsLeaveLessRoomForLogs(t *testing.T) {
	t.Parallel()
	nodes := cluster.NewSecure(t)
	policy := must(nodes.Catalog().UpdatePolicy(t.Context(), func(p *auth.Policy) error {
		p.Tenants["acme"] = auth.Tenant{Logs: 3}
		return nil
	}))
	startOn(nodes, kafka.Config{Name: "events"}).create("acme.t", 2)
	n1 := nodes.Nodes["n1"]
	wait.For(t, "the quota", func() bool { return n1.Status().Security.PolicyRevision == policy.Revision })
	app := nodes.Client(func(c *btrlog.Config) {
		c.Store = nil
		c.Nodes = []string{nodes.Address("n1")}
		c.Credentials.Dir = nodes.CA.Client(t.TempDir(), "app", auth.Grant{Tenant: "acme", Ops: auth.Create})
	})
	nodes.Create(app, "acme.first", btrlog.LogOptions{})
	_, err := app.Create(t.Context(), "acme.second", btrlog.LogOptions{})
	contains(t, fmt.Sprint(err), "limit of 3 logs")
}

func TestControlCharactersInTheNameOfAGroup(t *testing.T) {
	t.Parallel()
	nodes := cluster.New(t, cluster.Three...)
	l := startOn(nodes, kafka.Config{Metrics: testport.Address(t)})
	l.create("t", 1)
	const old, fresh = "old\x1b[2J\r", "new\x1b[2J"
	code(t, "a new group's commit", l.commit(commit(fresh, "t", 0, "")), kerr.InvalidGroupID)
	code(t, "a new group's join", l.ask(join(fresh, "")).(*kmsg.JoinGroupResponse).ErrorCode, kerr.InvalidGroupID)

	// An older gateway has stored such a group.
	key := fmt.Sprintf("offset/%x/0/%s", l.describe("t").TopicID, old)
	l.stop()
	shard := fmt.Sprint("kafka-groups-", crc32.ChecksumIEEE([]byte(old))%catalog.GroupShards)
	w := nodes.Writer(nodes.Client().As(btrlog.Mark{Kind: catalog.Kind}), shard)
	must(w.Append(t.Context(), table.Encode(table.Changes{key: struct{}{}})[0]))
	cluster.Must(t, w.Close(t.Context()))
	l.restart()
	awaitCode(t, "the old group's commit", nil, func() int16 { return l.commit(commit(old, "t", 0, "")) })
	contains(t, l.scrape(), `group="old\\x1b[2J\\r"`)
}
