package test

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/btrlog/btrlog/internal/testkit/build"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/recipe"
	"github.com/btrlog/btrlog/internal/testkit/testport"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/lab/rig/process"
)

// dev is 'btrlog dev', and a shell that is set up for it.
type dev struct {
	*process.Process
	t                      *testing.T
	home                   string
	env                    []string
	Addresses              []string
	Kafka, CA, Credentials string
}

func startDev(t *testing.T, flags string) *dev {
	t.Parallel()
	d := &dev{t: t, home: t.TempDir(),
		env: process.Environ("PATH=" + filepath.Dir(must(build.Program(build.NoClouds))) + ":" + os.Getenv("PATH"))}
	d.Process = d.serve("btrlog dev --json --listen 127.0.0.1:0 --kafka-listen 127.0.0.1:0 " + flags)
	cluster.Must(t, json.Unmarshal([]byte(d.Stdout()), d))
	d.env = append(d.env, "BTRLOG_NODES="+d.Addresses[0], "BTRLOG_CA="+d.CA, "BTRLOG_CREDENTIALS="+d.Credentials)
	return d
}

func (d *dev) command(script string) *exec.Cmd {
	cmd := exec.Command("bash", "-euo", "pipefail", "-c", script)
	cmd.Dir = d.home
	cmd.Env = d.env
	return cmd
}

func (d *dev) run(script string) string {
	d.t.Helper()
	return run(d.t, d.command(script), "")
}

func (d *dev) serve(line string) *process.Process {
	p := process.MustStart(d.t, d.command("exec "+line))
	must(p.FirstLine(d.t.Context()))
	return p
}

func (d *dev) tls() *tls.Config {
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(must(os.ReadFile(d.CA + "/ca.crt")))
	return &tls.Config{RootCAs: roots, ServerName: "localhost"}
}

func (d *dev) dial() *wire { return &wire{Conn: tls.Client(dial(d.t, d.Kafka), d.tls()), t: d.t} }

func (d *dev) token(name, flags string) string {
	return d.run("btrlog token issue " + name + " --out " + name + " " + flags + " >&2; cat " + name + "/token")
}

func (w *wire) tryLogin(token string) int16 {
	w.ask(&kmsg.SASLHandshakeRequest{Version: 1, Mechanism: "OAUTHBEARER"})
	req := &kmsg.SASLAuthenticateRequest{SASLAuthBytes: []byte("n,,\x01auth=Bearer " + token + "\x01\x01")}
	return w.ask(req).(*kmsg.SASLAuthenticateResponse).ErrorCode
}

func (d *dev) login(name, flags string) *wire {
	token := d.token(name, flags)
	w := d.dial()
	code(d.t, "logging in as "+name, w.tryLogin(token), nil)
	return w
}

func TestTheManualsFirstSteps(t *testing.T) {
	d := startDev(t, "--kafka")
	first := recipe.Take(t, "integrations/kafka/README.md", "-G kitchen", "127.0.0.1:9092", d.Kafka)
	equal(t, "what the manual's consumer prints", d.run(first), "tea\ncake")
	second := d.serve(recipe.Take(t, "integrations/kafka/README.md", "--listen 127.0.0.1:9093", ":9093", ":0"))
	contains(t, d.run(first), "tea\ncake")
	contains(t, d.run(recipe.Take(t, "integrations/kafka/TRANSACTIONS.md", "-P -t ledger", "127.0.0.1:9092", d.Kafka)),
		"debit\ncredit")
	cluster.Must(t, second.Stop())
	cluster.Must(t, d.Stop())
}

func TestTheManualsCredentialsWithEncryption(t *testing.T) {
	d := startDev(t, "--secure")
	metrics := testport.Address(t)
	d.Kafka = testport.Address(t)
	_, port, _ := net.SplitHostPort(d.Kafka)
	issue, serve, _ := strings.Cut(recipe.Take(t, "integrations/kafka/README.md", "--gateway k1", "9093", port), "\n")
	d.run(issue + "; btrlog cert renew k1; btrlog key new keys")
	contains(t, d.run("! btrlog kafka --listen 127.0.0.1:0 2>&1"), "--gateway NAME=HOST")
	d.serve(strings.TrimSpace(serve) + " --key-file keys --maintain-every 100ms --metrics " + metrics)
	d.env = append(d.env, "BTRLOG_KEY_FILE=keys")
	d.run(recipe.Take(t, "integrations/kafka/README.md", "sasl.password", "9093", port))
	d.run(recipe.Take(t, "integrations/kafka/README.md", "ssl.key.location", "9093", port))
	w := d.login("other", "--tenant acme")
	equal(t, "the records of the manual's producers", w.readAll("acme.orders"),
		[]record{{offset: 0, value: "tea"}, {offset: 1, value: "cake"}})
	w.create("acme.state", 1, "cleanup.policy=compact", eager)
	w.produce("acme.state", batchOf("k=old", "k=a plain secret"))
	wait.For(t, "a compaction", func() bool { return len(w.readAll("acme.state")) == 1 })
	equal(t, "the files that have the secret in plain", d.run("grep -rl 'a plain secret' . || true"), "")
	w.ask(deleteTopic("acme.state"))
	wait.For(t, "the chunk's deletion", func() bool {
		return d.run("find . -path '*/kafka.d/*' -type f || echo busy") == ""
	})

	client := &http.Client{Transport: &http.Transport{TLSClientConfig: d.tls()}}
	url := "https://" + metrics
	d.run("btrlog cert issue --client prometheus --ops monitor --out prometheus")
	scraper := &http.Client{Transport: &http.Transport{TLSClientConfig: d.certified("prometheus")}}
	contains(t, get(t, scraper, url+"/metrics", ""), "btrlog_kafka_partitions 2")
	contains(t, get(t, client, url+"/readyz", ""), "200 OK")
	contains(t, get(t, client, url+"/metrics", d.run("cat other/token")), "401 Un")
	contains(t, get(t, client, url+"/metrics", d.token("watch", "--ops monitor")), "btrlog_kafka_partitions 2")
}

func TestEveryRequestNeedsItsRight(t *testing.T) {
	d := startDev(t, "--kafka --secure")
	const name = "acme.t"
	owner := d.login("owner", "--tenant acme")
	reader := d.login("reader", "--tenant acme --ops read")
	stranger := d.login("stranger", "--tenant other")
	owner.create(name, 1)
	owner.produce(name, batchOf("secret"))
	code(t, "a reader's commit", reader.commit(commit(name, name, 1, "secret")), nil)
	byID := fetch("", 0, 99)
	id := owner.describe(name).TopicID
	byID.Version = 13
	byID.Topics[0].TopicID = id
	reads := []kmsg.Request{fetch(name, 0, 99), byID, metadata(name), listOffset(name, latest), settings(name),
		committed(name, name),
		commit(name, name, 1, ""), join(name, ""), assign(name, "", 0), &kmsg.HeartbeatRequest{Group: name},
		&kmsg.LeaveGroupRequest{Group: name},
		&kmsg.FindCoordinatorRequest{CoordinatorKey: name}, &kmsg.DescribeGroupsRequest{Groups: []string{name}},
		&kmsg.MetadataRequest{Version: 12, Topics: []kmsg.MetadataRequestTopic{{TopicID: id}}},
		&kmsg.OffsetForLeaderEpochRequest{Version: 2,
			Topics: []kmsg.OffsetForLeaderEpochRequestTopic{{Topic: name,
				Partitions: make([]kmsg.OffsetForLeaderEpochRequestTopicPartition, 1)}}}}
	writes := []kmsg.Request{produce(name, batchOf("x")), deleteRecords(name, 1), alter(name, "retention.ms", "1"),
		deleteTopic(name),
		&kmsg.DeleteTopicsRequest{Version: 6, Topics: []kmsg.DeleteTopicsRequestTopic{{TopicID: id}}},
		&kmsg.CreatePartitionsRequest{Topics: []kmsg.CreatePartitionsRequestTopic{{Topic: name, Count: 2}}},
		&kmsg.AlterConfigsRequest{Resources: []kmsg.AlterConfigsRequestResource{{
			ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: name}}},
		&kmsg.DeleteGroupsRequest{Groups: []string{name}}, &kmsg.OffsetDeleteRequest{Group: name},
		commit("other.g", name, 1, ""),
		&kmsg.AlterPartitionAssignmentsRequest{Topics: []kmsg.AlterPartitionAssignmentsRequestTopic{{Topic: name,
			Partitions: []kmsg.AlterPartitionAssignmentsRequestTopicPartition{{Replicas: []int32{0, 1}}}}}}}
	denied := func(w *wire, req kmsg.Request) bool {
		reply := string(must(json.Marshal(w.ask(req))))
		has := func(e *kerr.Error) bool { return strings.Contains(reply, fmt.Sprint(`"ErrorCode":`, e.Code)) }
		return has(kerr.TopicAuthorizationFailed) || has(kerr.GroupAuthorizationFailed)
	}
	for i, req := range append(reads, writes...) {
		if !denied(stranger, req) {
			t.Errorf("another tenant was not denied %T %+[1]v", req)
		}
		writing := i >= len(reads)
		if got := denied(reader, req); got != writing {
			t.Errorf("a reader was denied: %t, want %t, for %T %+[3]v", got, writing, req)
		}
		if !d.dial().hangsUp(req) {
			t.Errorf("a client without a login got a reply to %T %+[1]v", req)
		}
	}
	code(t, "a reader creating a topic", reader.tryCreate("acme.new", 1), kerr.TopicAuthorizationFailed)
	topics := stranger.ask(&kmsg.MetadataRequest{Version: 12}).(*kmsg.MetadataResponse).Topics
	equal(t, "the number of topics that another tenant sees", len(topics), 0)
	dirs := stranger.ask(new(kmsg.DescribeLogDirsRequest)).(*kmsg.DescribeLogDirsResponse).Dirs
	equal(t, "the number of topics whose sizes another tenant sees", len(dirs[0].Topics), 0)
	groups := stranger.ask(kmsg.NewPtrListGroupsRequest()).(*kmsg.ListGroupsResponse).Groups
	equal(t, "the number of groups that another tenant sees", len(groups), 0)
	equal(t, "the records after all refused writes", reader.readAll(name), []record{{offset: 0, value: "secret"}})
	if !dial(t, d.Kafka).hangsUp(metadata(name)) {
		t.Fatal("a client without TLS got a reply; want the connection closed")
	}
	forged := d.run("btrlog cert init --ca foreign >&2") + d.token("forged", "--ca foreign --ops admin")
	code(t, "a login with a token of another authority", d.dial().tryLogin(forged), kerr.SaslAuthenticationFailed)

	brief := d.login("brief", "--tenant acme --life 8s")
	d.run("btrlog token revoke reader; btrlog tenant set other --disable")
	for _, w := range []*wire{reader, stranger, brief} {
		wait.For(t, "the end of an open connection", func() bool { return w.hangsUp(metadata(name)) })
	}
	if owner.hangsUp(metadata(name)) {
		t.Fatal("the owner's connection was closed, although its token is still valid")
	}
	contains(t, d.Stderr(), `"refused a login" gateway=0 error="127.0.0.1:`)
}

func TestQuotas(t *testing.T) {
	d := startDev(t, "--kafka --secure")
	d.run("btrlog tenant set acme --logs 4 --bytes 100000 --read-bytes 100000; btrlog log create acme.plain")
	w := d.login("app", "--tenant acme")
	w.create("acme.t", 2)
	grow := &kmsg.CreatePartitionsRequest{ValidateOnly: true,
		Topics: []kmsg.CreatePartitionsRequestTopic{{Topic: "acme.t", Count: 4}}}
	awaitCode(t, "growing beyond the tenant's logs", kerr.PolicyViolation, func() int16 {
		return w.ask(grow).(*kmsg.CreatePartitionsResponse).Topics[0].ErrorCode
	})
	code(t, "creating beyond the tenant's logs", w.tryCreate("acme.u", 2), kerr.PolicyViolation)
	w.create("acme.u", 1)
	started := time.Now()
	w.produce("acme.t", batchOf(strings.Repeat("x", 400_000)))
	w.produce("acme.t", batchOf(strings.Repeat("x", 1000_000)))
	if took := time.Since(started); took <= 2*time.Second { // a busy machine only adds to it
		t.Fatalf("a produce behind 400 kB at 100 kB/s took %v; want it throttled for over 2s", took)
	}

	// A request that cannot be paid in its time is not appended later.
	late := produce("acme.t", batchOf("late"))
	late.TimeoutMillis = 1
	_, c := w.produced(w.ask(late))
	code(t, "a produce that cannot wait for its quota", c, kerr.RequestTimedOut)
	started = time.Now()
	w.fetch("acme.t", 0, 1)
	equal(t, "the high watermark after that refusal", w.fetch("acme.t", 0, 1).HighWatermark, 2)
	if took := time.Since(started); took <= 2*time.Second {
		t.Fatalf("a fetch behind 400 kB at 100 kB/s took %v; want it throttled for over 2s", took)
	}
}

func TestOneTenantCannotTakeAllRoom(t *testing.T) {
	d := startDev(t, "--kafka --secure")
	greedy := d.login("greedy", "--tenant acme")
	other := d.login("other", "--tenant other")
	other.create("other.t", 1)
	t.Run("logs", func(t *testing.T) {
		equal(t, "the logs that a tenant's token can list", d.run("btrlog log list --credentials other --json"), "")
	})
	t.Run("groups", func(t *testing.T) {
		var c int16
		shardOf := func(group string) uint32 { return crc32.ChecksumIEEE([]byte(group)) % 12 }
		joined := 0
		for i := 0; c == 0 && joined < 20; i++ {
			req := join(fmt.Sprint("acme.", i), "")
			if shardOf(req.Group) == shardOf("other.g") {
				req.Protocols[0].Metadata = make([]byte, 2_000_000)
				c = greedy.ask(req).(*kmsg.JoinGroupResponse).ErrorCode
				joined++
			}
		}
		code(t, "the greedy tenant's last join", c, kerr.GroupMaxSizeReached)
		code(t, "the other tenant's commit in the same shard", other.commit(commit("other.g", "other.t", 0, "")), nil)
	})
	t.Run("requests", func(t *testing.T) {
		token := d.run("cat greedy/token")
		for range 40 { // Each would be waited for, for half a minute.
			w := d.dial()
			code(t, "another login of the greedy tenant", w.tryLogin(token), nil)
			must(w.Write([]byte("\x06\x00\x00\x00\x00\x00"))) // announces a produce of 96 MiB
		}
		other.t = t
		large := batchOf(strings.Repeat("x", 100_000))
		equal(t, "the offset of the other tenant's large batch", other.produce("other.t", large), 0)
	})
}
