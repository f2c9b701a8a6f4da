package test

import (
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/btrlog/btrlog/integrations/kafka/internal/lab"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// These comparisons follow the random requests of TestRepliesEqualKafkas. Each needs a sequence of
// requests that chance would hardly find.

func (p *pair) create(topic string, settings ...string) {
	p.same(lab.NewTopic(topic, 1, settings...))
	p.soon(metadata(topic), 4)
	p.soon(listOffset(topic, latest), 0)
}

// compareSettings copies each setting that Kafka has, as MirrorMaker would.
func (p *pair) compareSettings() {
	var all []string
	for _, s := range p.sides[0].ask(settings("fixed")).(*kmsg.DescribeConfigsResponse).Resources[0].Configs {
		var got []string
		described := p.sides[1].ask(settings("fixed", s.Name)).(*kmsg.DescribeConfigsResponse)
		for _, ours := range described.Resources[0].Configs {
			got = append(got, ours.ConfigType.String(), *ours.Value)
		}
		equal(p.t, "the type and default of "+s.Name, got, []string{s.ConfigType.String(), *s.Value})
		all = append(all, s.Name+"="+*s.Value)
	}
	p.create("copied", all...)
}

func (p *pair) compareAdminCalls() {
	for range 5 {
		p.same(&kmsg.DescribeClusterRequest{EndpointType: 1, IncludeClusterAuthorizedOperations: p.IntN(2) == 0})
		p.same(&kmsg.DescribeACLsRequest{ResourceType: kmsg.ACLResourceTypeAny,
			ResourcePatternType: kmsg.ACLResourcePatternTypeAny, Operation: kmsg.ACLOperationAny,
			PermissionType: kmsg.ACLPermissionTypeAny})
		p.same(kmsg.NewPtrListPartitionReassignmentsRequest())
		p.same(kmsg.NewPtrDescribeUserSCRAMCredentialsRequest())
		p.same(&kmsg.ElectLeadersRequest{TimeoutMillis: 60_000,
			Topics: []kmsg.ElectLeadersRequestTopic{{Topic: "fixed", Partitions: []int32{0, 1}}}})
	}
}

func (p *pair) compareRecordErrors() {
	p.create("keyed", "cleanup.policy=compact", "message.timestamp.before.max.ms=86400000")
	for _, b := range []kmsg.RecordBatch{
		batchOf("a=1", "no key", "b=1", "none either"),
		compressed(batchOf("a=1", "no key"), codecs[0]),
		later(-2*86400_000, batchOf("a=1", "no key")),
	} {
		var culprits [2][]int32
		for i, w := range p.sides {
			r := w.ask(produce("keyed", b)).(*kmsg.ProduceResponse).Topics[0].Partitions[0]
			culprits[i] = []int32{int32(r.ErrorCode)}
			for _, culprit := range r.ErrorRecords {
				culprits[i] = append(culprits[i], culprit.RelativeOffset)
			}
		}
		equal(p.t, "the error code and the records that it names", culprits[1], culprits[0])
	}
}

// compareRecreation lets a producer go on in a new topic of the same name. Kafka allows that only
// once the partition has a record.
func (p *pair) compareRecreation() {
	p.create("again")
	p.same(produce("again", from(88, 0, "old")))
	deletion := deleteTopic("again")
	deletion.Topics = []kmsg.DeleteTopicsRequestTopic{{Topic: new("again")}}
	p.same(deletion)
	p.soon(metadata("again"), 4)
	p.create("again")
	p.same(produce("again", batchOf("other")))
	for _, sequence := range []int32{1, 1, 3, 2} {
		p.same(produce("again", from(88, sequence, "new")))
	}
	p.same(fetch("again", 0, 1<<20))
}

func (p *pair) compareOffsetDeletion() {
	p.same(commit("busy", "fixed", 1, ""))
	p.same(commit("busy", "keyed", 1, ""))
	for _, w := range p.sides {
		req := join("busy", "")
		req.ProtocolType = "consumer"
		req.Protocols[0].Metadata = (&kmsg.ConsumerMemberMetadata{Topics: []string{"fixed"}}).AppendTo(nil)
		member := w.ask(req).(*kmsg.JoinGroupResponse)
		w.ask(assign("busy", member.MemberID, member.Generation))
	}
	first := []kmsg.OffsetDeleteRequestTopicPartition{{}}
	p.same(&kmsg.OffsetDeleteRequest{Group: "busy",
		Topics: []kmsg.OffsetDeleteRequestTopic{
			{Topic: "fixed", Partitions: first},
			{Topic: "keyed", Partitions: first},
		}})
	p.same(committed("busy", "fixed"))
	p.same(committed("busy", "keyed"))
	p.same(commit("", "fixed", 1, ""))
	p.same(committed("", "fixed"))
}

// compareStaticMembers lets a static member miss a rebalance.
func (p *pair) compareStaticMembers() {
	var results [2]string
	for i, w := range p.sides {
		req := join("static", "")
		req.Version = 5
		req.RebalanceTimeoutMillis = 2000
		req.InstanceID = new("slow")
		slow := w.ask(req).(*kmsg.JoinGroupResponse)
		w.ask(assign("static", slow.MemberID, slow.Generation))
		req.InstanceID = new("quick")
		r := w.ask(req).(*kmsg.JoinGroupResponse)
		results[i] = fmt.Sprint(r.ErrorCode, r.Generation, len(r.Members), r.LeaderID == r.MemberID)
	}
	equal(p.t, "the code, generation, members and leader after the timeout", results[1], results[0])
}

// compareCompaction writes random keys and tombstones with rising timestamps.
func (p *pair) compareCompaction(keepTombstones string) {
	topic := "compacted-" + keepTombstones
	p.create(topic, "cleanup.policy=compact", "segment.ms=1000", "min.cleanable.dirty.ratio=0",
		"delete.retention.ms="+keepTombstones)
	at := int64(-3600_000)
	send := func(after int64, records ...string) {
		at += after
		p.same(produce(topic, later(at, batchOf(records...))))
	}
	for range 2 * *scale {
		for range 30 {
			var some []string
			for range 1 + p.IntN(4) {
				some = append(some, fmt.Sprint(p.IntN(12), "=", strings.Repeat("v", p.IntN(3))))
			}
			send(p.Int64N(400), some...)
		}
		wait.Until(p.t, wait.Patience, func() string {
			if keepTombstones == "0" { // Kafka drops them only when its cleaner has a new segment
				send(2000, "filler=1")
			}
			p.sides[1].awaitPass()
			p.sides[1].awaitPass()
			if got, want := p.sides[1].readAll(topic), p.sides[0].readAll(topic); !slices.Equal(got, want) {
				return fmt.Sprintf("the records of %s:\nKafka:   %v\ngateway: %v", topic, want, got)
			}
			return ""
		})
	}
}
