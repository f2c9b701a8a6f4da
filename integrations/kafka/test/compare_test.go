package test

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/btrlog/btrlog/integrations/kafka/internal/lab"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// ownFields differ between any two clusters, or as "Differences from Kafka" in
// integrations/kafka/README.md says.
var ownFields = strings.Fields("ErrorMessage TopicID ClusterID Port MemberID LeaderID UnknownTags")

// plain removes those fields, and everything beside an error.
func plain(v any) any {
	switch v := v.(type) {
	case []any:
		for i := range v {
			v[i] = plain(v[i])
		}
		slices.SortFunc(v, func(a, b any) int { return strings.Compare(fmt.Sprint(a), fmt.Sprint(b)) })
	case map[string]any:
		if c, _ := v["ErrorCode"].(float64); c != 0 {
			return errorOf(int16(c)).Error()
		}
		for key := range v {
			v[key] = plain(v[key])
			if slices.Contains(ownFields, key) {
				delete(v, key)
			}
		}
	}
	return v
}

// pair is real Kafka and a gateway.
type pair struct {
	*rand.Rand
	t          *testing.T
	sides      [2]*wire           // Kafka, then the gateway
	versions   map[int16][2]int16 // that both have
	members    [2]string
	generation int32
	sequences  map[string]int32
	replies    int
}

func newPair(t *testing.T, kafka, gateway *wire) *pair {
	p := &pair{Rand: rand.New(rand.NewPCG(*seed, 0)), t: t, sides: [2]*wire{kafka, gateway},
		versions: map[int16][2]int16{}, sequences: map[string]int32{}}
	for _, v := range append(kafka.versions(), p.sides[1].versions()...) {
		p.versions[v.ApiKey] = [2]int16{max(p.versions[v.ApiKey][0], v.MinVersion), v.MaxVersion}
	}
	p.versions[0] = [2]int16{3, p.versions[0][1]} // both list versions of Produce that they refuse
	p.versions[1] = [2]int16{4, 12}               // later versions of Fetch name topics by their ids
	return p
}

// ask returns "" if the replies are equal, and the gateway's reply.
func (p *pair) ask(request func(member string) kmsg.Request, least int16) (_ string, r kmsg.Response) {
	v := p.versions[request("").Key()]
	least = max(least, v[0])
	version := least + int16(p.IntN(int(v[1]-least+1)))
	texts := [2]string{}
	for i, w := range p.sides {
		req := request(p.members[i])
		req.SetVersion(version)
		r = w.ask(req)
		switch r := r.(type) {
		case *kmsg.JoinGroupResponse:
			p.members[i] = r.MemberID
			p.generation = r.Generation
		case *kmsg.CreateTopicsResponse:
			r.Topics[0].Configs = nil // Kafka has more settings
		}
		var tree any
		cluster.Must(p.t, json.Unmarshal(must(json.Marshal(r)), &tree))
		texts[i] = fmt.Sprint(plain(tree))
	}
	p.replies++
	if texts[0] == texts[1] {
		return "", r
	}
	return fmt.Sprintf("%T %.500s\nKafka:   %.900s\ngateway: %.900s", r, must(json.Marshal(request(""))), texts[0],
		texts[1]), r
}

func (p *pair) asMember(request func(member string) kmsg.Request) kmsg.Response {
	difference, r := p.ask(request, 0)
	if difference != "" {
		p.t.Fatal(difference)
	}
	return r
}

func (p *pair) same(req kmsg.Request) kmsg.Response {
	return p.asMember(func(string) kmsg.Request { return req })
}

// soon repeats a question, because Kafka's broker learns of a change after its controller has
// replied.
func (p *pair) soon(req kmsg.Request, least int16) {
	again := *p
	again.Rand = rand.New(rand.NewPCG(p.Uint64(), 0))
	wait.Until(p.t, time.Minute, func() string {
		difference, _ := again.ask(func(string) kmsg.Request { return req }, least)
		return difference
	})
}

func (p *pair) administer(topic string) {
	name, value, _ := strings.Cut(pick(p.Rand, "max.message.bytes=5000", "retention.ms=-1", "retention.ms=-2",
		"retention.ms=soon", "no.such=1", "cleanup.policy=x"), "=")
	switch p.IntN(12) {
	case 0:
		req := deleteTopic(topic)
		req.Topics = []kmsg.DeleteTopicsRequestTopic{{Topic: &topic}}
		p.same(req)
		delete(p.sequences, topic)
		p.soon(committed("plain", topic), 0)
	case 1, 2:
		p.same(&kmsg.CreatePartitionsRequest{TimeoutMillis: 60_000,
			Topics: []kmsg.CreatePartitionsRequestTopic{{Topic: topic, Count: p.Int32N(4)}}})
	case 3, 4, 5:
		p.same(alter(topic, name, value))
	default:
		p.same(pick(p.Rand, lab.NewTopic(topic, p.Int32N(4)-1), lab.NewTopic(topic, 1, name+"="+value),
			lab.NewTopic("a b", 1)))
	}
	p.soon(metadata(topic), 4)
	p.soon(listOffset(topic, latest), 0)
	p.soon(settings(topic, "max.message.bytes", "retention.ms", "cleanup.policy"), 0)
}

func (p *pair) write(topic string) {
	b := batchOf([]string{"k=v", "k=", fmt.Sprint(p.Int()), "=empty key"}[p.IntN(3):]...)
	b.FirstTimestamp -= p.Int64N(50)
	next := p.sequences[topic]
	switch p.IntN(8) {
	case 0:
		pick(p.Rand, damages...).do(&b)
	case 1:
		b = compressed(b, pick(p.Rand, codecs[:3]...))
	case 2:
		b = batchOf(strings.Repeat("x", 1100_000))
	case 3, 4, 5:
		b = from(77, pick(p.Rand, next, next, next, max(0, next-p.Int32N(8)), 2*next), "once")
	}
	if _, c := p.sides[1].produced(p.same(produce(topic, b))); c == 0 && b.FirstSequence == next {
		p.sequences[topic]++
	}
}

func (p *pair) read(topic string) {
	start := p.sides[1].offset(topic, earliest).Offset
	end := p.sides[1].offset(topic, latest).Offset
	offset := max(0, start-1+p.Int64N(end-start+3))
	p.same(pick[kmsg.Request](p.Rand, fetch(topic, offset, 1), fetch(topic, offset, 1<<20),
		deleteRecords(topic, pick(p.Rand, (start+offset)/2, 0, end+1)),
		listOffset(topic, pick[int64](p.Rand, earliest, latest)), listOffset(topic, began+5-p.Int64N(60)),
		commit("plain", topic, offset, strings.Repeat("n", pick(p.Rand, 0, 5, 5000))), committed("plain", topic)))
}

func (p *pair) coordinate() {
	generation := p.generation - pick[int32](p.Rand, 0, 0, 0, 1)
	choice := p.IntN(10)
	p.asMember(func(member string) kmsg.Request {
		offsets := commit("g", "fixed", 1, "")
		offsets.MemberID = member
		offsets.Generation = generation
		return []kmsg.Request{
			&kmsg.LeaveGroupRequest{Group: "g", MemberID: member,
				Members: []kmsg.LeaveGroupRequestMember{{MemberID: member}}},
			join("g", member), join("g", member), join("g", member), assign("g", member, generation),
			assign("g", member, generation), offsets,
			&kmsg.HeartbeatRequest{Group: "g", MemberID: member, Generation: generation},
			&kmsg.DescribeGroupsRequest{Groups: []string{"g", "none"}},
			&kmsg.DeleteGroupsRequest{Groups: []string{"none"}},
		}[choice]
	})
	if choice == 0 {
		p.members = [2]string{}
	}
}

func TestRepliesEqualKafkas(t *testing.T) {
	f := startFleet(t, 1, "--no-auto-create", "--maintain-every=200ms")
	kafka := dial(t, must(f.StartKafka(t.Context(), 1, promptAssignments+
		"auto.create.topics.enable=false\nlog.initial.task.delay.ms=86400000\nlog.cleaner.backoff.ms=100"))[0])
	p := newPair(t, kafka, f.dial(0))
	p.same(lab.NewTopic("fixed", 1))
	p.soon(&kmsg.FindCoordinatorRequest{CoordinatorKey: "g", CoordinatorKeys: []string{"g"}}, 0)
	p.soon(committed("g", "fixed"), 0)
	for range 1500 * *scale {
		topic := pick(p.Rand, "a", "b", "c")
		n := p.IntN(20)
		switch {
		case n < 2:
			p.administer(topic)
		case n < 8:
			p.write(topic)
		case n < 16:
			p.read(topic)
		default:
			p.coordinate()
		}
	}
	p.compareTransactions()
	p.compareConsumers()
	p.compareSettings()
	p.compareAdminCalls()
	p.compareRecordErrors()
	p.compareRecreation()
	p.compareOffsetDeletion()
	p.compareStaticMembers()
	p.compareCompaction("86400000")
	p.compareCompaction("0")
	t.Log(p.replies, "replies")
}
