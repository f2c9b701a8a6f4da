package test

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/btrlog/btrlog/integrations/kafka/internal/lab"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/lab/rig/process"
)

// In these comparisons, a request depends on ids that each side has given out. So both play the
// same random script by themselves, and their transcripts must be equal.

// promptAssignments keeps Kafka from computing them later than the request that causes them.
const promptAssignments = `
group.consumer.assignment.interval.ms=0
group.consumer.assignor.offload.enable=false
`

// looseFields are ids and times. The gateway also shortens the interval of a member that waits.
var looseFields = regexp.MustCompile(
	`(ProducerID|StartTimestamp|LastTimestamp|LogAppendTime|HeartbeatIntervalMillis):[-+.e\d]+`)

type transcript struct {
	*rand.Rand
	*wire
	lines []string
}

func (s *transcript) note(what string, value any) {
	var tree any
	cluster.Must(s.t, json.Unmarshal(must(json.Marshal(value)), &tree))
	s.lines = append(s.lines, what+": "+looseFields.ReplaceAllString(fmt.Sprint(plain(tree)), ""))
}

// play repeats a request while a coordinator is busy, and notes the last reply.
func (s *transcript) play(what string, req kmsg.Request) (r kmsg.Response) {
	isBusy := regexp.MustCompile(`"ErrorCode":(14|15|16|19|51)\b`)
	wait.For(s.t, "a final reply", func() bool {
		r = s.ask(req)
		return !isBusy.Match(must(json.Marshal(r)))
	})
	s.note(fmt.Sprintf("%s %T v%d", what, req, req.GetVersion()), r)
	return r
}

func (p *pair) compareScripts(script func(*transcript)) {
	seed := p.Uint64()
	var lines [2][]string
	for i, w := range p.sides {
		s := &transcript{Rand: rand.New(rand.NewPCG(seed, 0)), wire: w}
		script(s)
		lines[i] = append(s.lines, "the end")
	}
	for i, kafkas := range lines[0] {
		if ours := lines[1][i]; ours != kafkas {
			p.t.Errorf("after\n%s\nKafka:   %s\ngateway: %s", strings.Join(lines[0][max(0, i-4):i], "\n"), kafkas, ours)
			return
		}
	}
	p.replies += len(lines[0])
}

func (p *pair) compareTransactions() {
	p.soon(&kmsg.FindCoordinatorRequest{CoordinatorType: 1, CoordinatorKey: "x", CoordinatorKeys: []string{"x"}}, 1)
	for _, name := range []string{"old", "new"} {
		p.create(name)
		p.compareScripts(func(s *transcript) { s.transact(name, name == "old") })
	}
}

// transact uses one name for the producer, the topic and the group.
func (s *transcript) transact(name string, isOld bool) {
	x := s.transactor(name)
	zombie := *x
	// Here, a plain commit makes an offset stable at once. Kafka first awaits the transaction that
	// it has overruled.
	plainEpoch := int16(-1)
	send := func(what string, req kmsg.Request) kmsg.Response {
		if isOld {
			req.SetVersion(req.GetVersion() - 1 - int16(s.IntN(2)))
		}
		return s.play(what, req)
	}
	for step := range 250 * *scale {
		switch s.IntN(12) {
		case 0:
			zombie = *x
			req := initRequest(name)
			if s.IntN(2) == 0 {
				req.ProducerID = x.id
				req.ProducerEpoch = x.epoch
			}
			r := send(fmt.Sprint("from epoch ", req.ProducerEpoch), req).(*kmsg.InitProducerIDResponse)
			if r.ErrorCode != 0 {
				r = send("anew", initRequest(name)).(*kmsg.InitProducerIDResponse)
			}
			x.become(r.ProducerID, r.ProducerEpoch)
		case 1, 2, 3, 4:
			if isOld && s.IntN(5) > 0 {
				send("", &kmsg.AddPartitionsToTxnRequest{Version: 3, TransactionalID: name, ProducerID: x.id,
					ProducerEpoch: x.epoch, Topics: []kmsg.AddPartitionsToTxnRequestTopic{
						{Topic: name, Partitions: pick(s.Rand, []int32{0}, []int32{0}, []int32{0, 9})}}})
			}
			if _, failure := s.produced(send("", x.writeRequest(name, fmt.Sprint(step)))); failure == 0 {
				x.sequences[name]++
			}
		case 5, 6:
			if isOld && s.IntN(5) > 0 {
				send("", &kmsg.AddOffsetsToTxnRequest{Version: 4, TransactionalID: name, ProducerID: x.id,
					ProducerEpoch: x.epoch, Group: name})
			}
			send("", x.offsetRequest(name, name, int64(step)))
		case 7, 8, 9:
			before := *x
			commits := s.IntN(3) > 0
			r := send(fmt.Sprint("commit ", commits), x.endRequest(commits)).(*kmsg.EndTxnResponse)
			if r.ErrorCode == 0 && !isOld {
				x.become(r.ProducerID, r.ProducerEpoch)
				s.awaitMarkers(name)
				send("again", before.endRequest(s.IntN(2) == 0))
			}
		case 10:
			if zombie.epoch+1 < x.epoch {
				send("zombie", pick[kmsg.Request](s.Rand, zombie.endRequest(true), zombie.writeRequest(name, "zombie"),
					zombie.offsetRequest(name, name, 0)))
			}
		default:
			s.play("plain", produce(name, batchOf("plain")))
			s.play("plain", commit(name, name, int64(step), ""))
			plainEpoch = x.epoch
		}
		s.awaitMarkers(name)
		s.lookAtTransactions(name, x.epoch > plainEpoch)
	}
}

func (s *transcript) lookAtTransactions(name string, needsStable bool) {
	offsets := committed(name, name)
	offsets.RequireStable = needsStable
	end := listOffset(name, latest)
	end.IsolationLevel = 1
	s.play("", pick[kmsg.Request](s.Rand, end, committed(name, name), offsets,
		&kmsg.DescribeTransactionsRequest{TransactionalIDs: []string{name, "none"}},
		&kmsg.ListTransactionsRequest{Version: 2, DurationFilterMillis: -1, TransactionalIDPattern: &name,
			StateFilters: []string{"Ongoing", "CompleteCommit", "Nonsense"}},
		&kmsg.DescribeProducersRequest{Topics: []kmsg.DescribeProducersRequestTopic{{Topic: name,
			Partitions: []int32{0}}}}))
	if s.IntN(4) == 0 {
		values, next := s.fetchCommitted(name, max(0, s.offset(name, latest).Offset-s.Int64N(20)), 1<<20)
		s.note("committed", fmt.Sprint(values, next))
	}
}

// compareConsumers uses static members and ranges, which leave an assignor no choice.
func (p *pair) compareConsumers() {
	p.same(lab.NewTopic("shared", 5))
	p.soon(metadata("shared"), 4)
	probe := firstBeat("probe", "m", "shared") // Kafka's coordinator learns of a topic last
	wait.For(p.t, "an assignment", func() bool { return len(p.sides[0].owns(probe)) > 0 })
	p.sides[1].owns(firstBeat("probe", "m", "shared"))
	p.compareScripts(func(s *transcript) {
		members := map[string]*heartbeat{}
		for step := range 300 * *scale {
			instance := pick(s.Rand, "a", "b", "c")
			fresh := firstBeat("modern", fmt.Sprint(instance, step), "shared")
			fresh.InstanceID = &instance
			fresh.ServerAssignor = new("range")
			if members[instance] == nil {
				members[instance] = fresh
			} else if s.IntN(3) == 0 {
				s.misbehave(*members[instance], *fresh)
			} else if s.IntN(5) == 0 {
				members[instance].MemberEpoch = pick[int32](s.Rand, -1, -2)
			}

			m := members[instance]
			obey(m, s.play(fmt.Sprint(m.MemberID, " in ", m.MemberEpoch), m).(*kmsg.ConsumerGroupHeartbeatResponse))
			if m.MemberEpoch < 0 {
				delete(members, instance)
			}
		}
	})

	p.same(alterGroup("modern", "consumer.session.timeout.ms", "50000"))
	p.same(alterGroup("modern", "consumer.session.timeout.ms", "soon"))
	described := settings("modern", "consumer.session.timeout.ms", "consumer.heartbeat.interval.ms")
	described.Resources[0].ResourceType = kmsg.ConfigResourceTypeGroupConfig
	p.soon(described, 0)
}

// misbehave sends a request that changes no assignment.
func (s *transcript) misbehave(m, fresh heartbeat) {
	offsets := commit("modern", "shared", 1, "")
	offsets.Version = pick[int16](s.Rand, 9, 9, 8)
	offsets.MemberID = pick(s.Rand, m.MemberID, m.MemberID, "stranger")
	offsets.Generation = m.MemberEpoch + pick[int32](s.Rand, 0, 0, 1, -1)
	asked := &kmsg.OffsetFetchRequest{Version: 9, Groups: []kmsg.OffsetFetchRequestGroup{
		{Group: "modern", MemberID: &offsets.MemberID, MemberEpoch: offsets.Generation}}}
	switch s.IntN(4) {
	case 0:
		m.MemberEpoch++
	case 1:
		m.MemberID = "stranger"
	case 2:
		m.ServerAssignor = new("sticky")
	default:
		m.SubscribedTopicRegex = new("(")
	}
	s.play(fmt.Sprint(offsets.MemberID, " in ", offsets.Generation),
		pick[kmsg.Request](s.Rand, &m, &fresh, offsets, asked,
			&kmsg.DeleteGroupsRequest{Groups: []string{"modern"}},
			&kmsg.ListGroupsRequest{Version: 5, TypesFilter: []string{"consumer"}},
			&kmsg.ConsumerGroupDescribeRequest{Version: 1, Groups: []string{"modern", "g", "none"}}))
}

const kafkaWithLogins = `listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT
inter.broker.listener.name=PLAINTEXT
sasl.enabled.mechanisms=PLAIN
sasl.mechanism.inter.broker.protocol=PLAIN
listener.name.plaintext.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required \
  username="root" password="x" user_root="x" user_app="x";
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:root;User:ANONYMOUS
auto.create.topics.enable=false
`

func TestACLsEqualKafkas(t *testing.T) {
	d := startDev(t, "--secure")
	d.serveGateway("--no-auto-create")
	brokers := &lab.Lab{Group: process.Group{Dir: t.TempDir()}}
	t.Cleanup(brokers.Close)
	address := must(brokers.StartKafka(t.Context(), 1, kafkaWithLogins))[0]
	login := func(name string) *wire {
		w := dial(t, address)
		w.ask(&kmsg.SASLHandshakeRequest{Version: 1, Mechanism: "PLAIN"})
		w.ask(&kmsg.SASLAuthenticateRequest{SASLAuthBytes: []byte("\x00" + name + "\x00x")})
		return w
	}
	p := newPair(t, login("root"), d.login("root", "--ops admin"))
	apps := [2]*wire{login("app"), d.login("app", "--ops read,append,create,trim,delete")}
	p.create("ab")
	p.create("b")
	p.soon(&kmsg.FindCoordinatorRequest{CoordinatorKey: "g", CoordinatorKeys: []string{"g"}}, 0)
	p.soon(committed("g", "b"), 0)
	p.same(newACLs("app allow read topic ab"))

	for range 25 * *scale {
		var rules []string
		for range 4 {
			rules = append(rules, strings.Join([]string{
				pick(p.Rand, "app", "app", "*", "else"),
				pick(p.Rand, "allow", "allow", "allow", "deny"),
				pick(p.Rand, "read", "read", "write", "write", "all", "create", "delete", "alter", "describe",
					"alter_configs"),
				pick(p.Rand, "topic", "topic", "group", "transactional_id"),
				pick(p.Rand, "ab", "b", "a~", "*"),
				pick(p.Rand, "*", "*", "127.0.0.1", "127.0.0.2"),
			}, " "))
		}
		p.same(newACLs(slices.Compact(slices.Sorted(slices.Values(rules)))...))
		deletion := deleteAllACLs()
		f := &deletion.Filters[0]
		f.ResourceName = pick(p.Rand, new("ab"), new("a"), new("b"), new("*"))
		f.ResourcePatternType += kmsg.ACLResourcePatternType(p.IntN(4))
		f.PermissionType += kmsg.ACLPermissionType(p.IntN(2))
		p.same(deletion)
		p.soon(&kmsg.DescribeACLsRequest{ResourceType: f.ResourceType, Operation: f.Operation,
			ResourcePatternType: kmsg.ACLResourcePatternTypeAny, PermissionType: kmsg.ACLPermissionTypeAny}, 1)
		for _, name := range []string{"ab", "b"} {
			equal(t, "the refusals for "+name, apps[1].refusalsFor(name), apps[0].refusalsFor(name))
			equal(t, "the operations on "+name, apps[1].operationsOn(name), apps[0].operationsOn(name))
		}
	}
}

// operationsOn returns the bits of what the user may do with the topic and the group of a name.
func (w *wire) operationsOn(name string) (bits [2]int32) {
	ofTopic := metadata(name)
	ofTopic.Version = 12
	ofTopic.IncludeTopicAuthorizedOperations = true
	if topic := w.ask(ofTopic).(*kmsg.MetadataResponse).Topics[0]; topic.ErrorCode == 0 {
		bits[0] = topic.AuthorizedOperations
	}

	ofGroup := &kmsg.DescribeGroupsRequest{Version: 5, Groups: []string{name}, IncludeAuthorizedOperations: true}
	if group := w.ask(ofGroup).(*kmsg.DescribeGroupsResponse).Groups[0]; group.ErrorCode == 0 {
		bits[1] = group.AuthorizedOperations
	}
	return bits
}

// refusalsFor lists the requests for which the user lacks a right on the resources with a name.
func (w *wire) refusalsFor(name string) (refused []string) {
	change := alter(name, "retention.ms", "-1")
	change.ValidateOnly = true
	x := &transactor{name: name, id: 1}
	for _, req := range []kmsg.Request{
		metadata(name), fetch(name, 0, 1), listOffset(name, latest), produce(name, batchOf("a")),
		deleteRecords(name, 0),
		settings(name), change, lab.NewTopic(name, 1), commit(name, name, 0, ""), committed(name, name),
		&kmsg.CreatePartitionsRequest{TimeoutMillis: 60_000,
			Topics: []kmsg.CreatePartitionsRequestTopic{{Topic: name}}},
		&kmsg.DescribeProducersRequest{Topics: []kmsg.DescribeProducersRequestTopic{{Topic: name,
			Partitions: []int32{0}}}},
		&kmsg.HeartbeatRequest{Group: name}, &kmsg.DeleteGroupsRequest{Groups: []string{name}},
		&kmsg.DescribeGroupsRequest{Groups: []string{name}}, firstBeat(name, "m", name),
		&kmsg.DescribeTransactionsRequest{TransactionalIDs: []string{name}},
		initRequest(name), x.endRequest(false), x.offsetRequest(name, name, 0), x.writeRequest(name, "a"),
	} {
		codes := fmt.Sprintf(`"ErrorCode":(%d|%d|%d)\b`, kerr.TopicAuthorizationFailed.Code,
			kerr.GroupAuthorizationFailed.Code, kerr.TransactionalIDAuthorizationFailed.Code)
		if regexp.MustCompile(codes).Match(must(json.Marshal(w.ask(req)))) {
			refused = append(refused, kmsg.NameForKey(req.Key()))
		}
	}
	return refused
}
