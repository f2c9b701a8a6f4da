package test

import (
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/btrlog/btrlog/internal/testkit/cluster"
)

// newACLs takes rules such as "billing allow read topic orders". A name may end with ~ for a
// prefix, and a host may follow.
func newACLs(rules ...string) *kmsg.CreateACLsRequest {
	req := &kmsg.CreateACLsRequest{Version: 3}
	for _, rule := range rules {
		words := strings.Fields(rule + " *")
		name, isPrefix := strings.CutSuffix(words[4], "~")
		in := kmsg.CreateACLsRequestCreation{
			Principal:           "User:" + words[0],
			PermissionType:      must(kmsg.ParseACLPermissionType(words[1])),
			Operation:           must(kmsg.ParseACLOperation(words[2])),
			ResourceType:        must(kmsg.ParseACLResourceType(words[3])),
			ResourceName:        name,
			ResourcePatternType: kmsg.ACLResourcePatternTypeLiteral,
			Host:                words[5],
		}
		if isPrefix {
			in.ResourcePatternType = kmsg.ACLResourcePatternTypePrefixed
		}
		req.Creations = append(req.Creations, in)
	}
	return req
}

func (w *wire) addACLs(rules ...string) int16 {
	return w.ask(newACLs(rules...)).(*kmsg.CreateACLsResponse).Results[0].ErrorCode
}

func deleteAllACLs() *kmsg.DeleteACLsRequest {
	return &kmsg.DeleteACLsRequest{Version: 3, Filters: []kmsg.DeleteACLsRequestFilter{{
		ResourceType:        kmsg.ACLResourceTypeAny,
		ResourcePatternType: kmsg.ACLResourcePatternTypeAny,
		Operation:           kmsg.ACLOperationAny,
		PermissionType:      kmsg.ACLPermissionTypeAny,
	}}}
}

// TestACLsEqualKafkas has the rules that the gateway shares with Kafka.
func TestACLsOnlyNarrowAndLastUntilAReset(t *testing.T) {
	d := startDev(t, "--secure")
	gateway := d.serveGateway("")
	password := d.run("btrlog kafka user add billing --tenant acme")
	billing := d.scram("billing", password)
	admin := d.login("root", "--ops admin")
	free := d.login("free", "--tenant acme")
	for _, topic := range []string{"acme.orders", "acme.invoices", "other.t"} {
		admin.create(topic, 1)
	}
	code(t, "a tenant's own ACL", billing.addACLs("billing allow all topic *"), kerr.ClusterAuthorizationFailed)
	code(t, "a host's name", admin.addACLs("billing allow all topic * db1"), kerr.InvalidRequest)
	code(t, "Kafka's name for a certificate", admin.addACLs("CN=shop deny all topic *"), kerr.InvalidRequest)
	contains(t, d.run("! btrlog kafka user reset-acls billing 2>&1"), "no ACL has restricted")

	code(t, "the ACLs", admin.addACLs("billing allow read topic acme.orders", "billing allow write topic acme.invoices",
		"billing allow all topic other.t", "billing allow read group acme.billing", "* allow describe topic *"), nil)
	code(t, "reading orders", billing.fetch("acme.orders", 0, 1).ErrorCode, nil)
	billing.produce("acme.invoices", batchOf("a"))
	code(t, "writing orders", billing.tryProduce("acme.orders", batchOf("a")), kerr.TopicAuthorizationFailed)
	code(t, "another tenant's topic", billing.tryProduce("other.t", batchOf("a")), kerr.TopicAuthorizationFailed)
	code(t, "its own offsets", billing.commit(commit("acme.billing", "acme.orders", 0, "")), nil)
	code(t, "another's offsets", billing.commit(commit("acme.shop", "acme.orders", 0, "")),
		kerr.GroupAuthorizationFailed)
	byPattern := firstBeat("acme.billing", "m")
	byPattern.SubscribedTopicRegex = new(".*")
	equal(t, "the topics of a pattern", len(billing.beat(byPattern).Assignment.Topics), 1)
	free.produce("acme.orders", batchOf("a"))
	code(t, "a denial", admin.addACLs("* deny write topic acme.orders"), nil)
	code(t, "a denial for all", free.tryProduce("acme.orders", batchOf("a")), kerr.TopicAuthorizationFailed)

	code(t, "the ids", admin.addACLs("free allow write transactional_id acme/job",
		"free allow write transactional_id acme~"), nil)
	free.transactor("job")
	code(t, "another id", free.tryInit("other").ErrorCode, kerr.TransactionalIDAuthorizationFailed)
	contains(t, d.run("btrlog kafka user list | grep free"), "restricted")

	contains(t, d.run("btrlog kafka user reset-acls billing --dry-run"), "would delete ALLOW READ")
	contains(t, d.run("btrlog kafka user reset-acls billing --dry-run --json"), `"affects":["ALLOW `)
	admin.ask(deleteAllACLs())
	cluster.Must(t, gateway.Stop())
	password = d.run("btrlog kafka user delete billing; btrlog kafka user add billing --tenant acme")
	d.serveGateway("")
	billing = d.scram("billing", password)
	code(t, "without its last ACL", billing.tryProduce("acme.invoices", batchOf("a")), kerr.TopicAuthorizationFailed)
	contains(t, d.run("btrlog kafka user list | grep billing"), "restricted")
	d.run("btrlog kafka user reset-acls billing")
	awaitCode(t, "after a reset", nil, func() int16 { return billing.tryProduce("acme.orders", batchOf("a")) })
}
