package test

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"net"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/btrlog/btrlog/integrations/kafka/internal/lab"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// wire is a connection that repeats and hides nothing. Its requests are about partition 0.
type wire struct {
	net.Conn
	t *testing.T
}

func dial(t *testing.T, address string) *wire {
	c, err := net.Dial("tcp", address)
	if errors.Is(err, syscall.ECONNRESET) { // the gateway has hung up before the dial could return
		c, _ = net.Pipe()
		err = c.Close()
	}
	cluster.Must(t, err)
	t.Cleanup(func() { _ = c.Close() })
	return &wire{Conn: c, t: t}
}

var errorOf = kerr.ErrorForCode

// code ends the test unless a reply's error code means want. The text what names the request.
func code(t *testing.T, what string, got int16, want error) {
	t.Helper()
	if err := errorOf(got); err != want {
		t.Fatalf("%s: got the error %v, want %v", what, err, want)
	}
}

func frame(req kmsg.Request) []byte {
	return kmsg.NewRequestFormatter(kmsg.FormatterClientID("test")).AppendRequest(nil, req, 7)
}

// send leaves it to receive to notice a closed connection.
func (w *wire) send(req kmsg.Request) { _, _ = w.Write(frame(req)) }

func (w *wire) receive(req kmsg.Request) (kmsg.Response, error) {
	var size uint32
	_ = w.SetDeadline(time.Now().Add(wait.Patience))
	if err := binary.Read(w, binary.BigEndian, &size); err != nil {
		return nil, err
	}
	body := make([]byte, size)
	r := req.ResponseKind()
	if _, err := io.ReadFull(w, body); err != nil {
		return nil, err
	}
	if r.IsFlexible() && r.Key() != kmsg.ApiVersions.Int16() {
		body = body[1:]
	}
	return r, r.ReadFrom(body[4:])
}

func (w *wire) reply(req kmsg.Request) kmsg.Response {
	w.t.Helper()
	r, err := w.receive(req)
	cluster.Must(w.t, err)
	return r
}

func (w *wire) ask(req kmsg.Request) kmsg.Response {
	w.t.Helper()
	w.send(req)
	return w.reply(req)
}

// hangsUp reports whether the connection ends instead of a reply.
func (w *wire) hangsUp(req kmsg.Request) bool {
	w.send(req)
	_, err := w.receive(req)
	if os.IsTimeout(err) {
		w.t.Fatalf("%T got no reply, and its connection stayed open: %v", req, err)
	}
	return err != nil
}

func (w *wire) tryCreate(topic string, partitions int32, settings ...string) int16 {
	return w.ask(lab.NewTopic(topic, partitions, settings...)).(*kmsg.CreateTopicsResponse).Topics[0].ErrorCode
}

func (w *wire) create(topic string, partitions int32, settings ...string) {
	w.t.Helper()
	code(w.t, "creating the topic "+topic, w.tryCreate(topic, partitions, settings...), nil)
}

func deleteTopic(topic string) *kmsg.DeleteTopicsRequest {
	return &kmsg.DeleteTopicsRequest{Version: 5, TimeoutMillis: 60_000, TopicNames: []string{topic}}
}

func metadata(topic string) *kmsg.MetadataRequest {
	return &kmsg.MetadataRequest{Version: 12, Topics: []kmsg.MetadataRequestTopic{{Topic: &topic}}}
}

func (w *wire) describe(topic string) kmsg.MetadataResponseTopic {
	return w.ask(metadata(topic)).(*kmsg.MetadataResponse).Topics[0]
}

func alter(topic, name, value string) *kmsg.IncrementalAlterConfigsRequest {
	return &kmsg.IncrementalAlterConfigsRequest{Resources: []kmsg.IncrementalAlterConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeTopic,
		ResourceName: topic,
		Configs:      []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: name, Value: &value}}}}}
}

func settings(topic string, names ...string) *kmsg.DescribeConfigsRequest {
	return &kmsg.DescribeConfigsRequest{Version: 4,
		Resources: []kmsg.DescribeConfigsRequestResource{{ResourceType: kmsg.ConfigResourceTypeTopic,
			ResourceName: topic, ConfigNames: names}}}
}

var began = time.Now().UnixMilli()

// batchOf takes records of the forms VALUE, KEY=VALUE and KEY= for a tombstone, a millisecond
// apart.
func batchOf(records ...string) kmsg.RecordBatch {
	n := int32(len(records))
	b := kmsg.RecordBatch{Magic: 2, LastOffsetDelta: n - 1, NumRecords: n, FirstTimestamp: began, ProducerID: -1,
		ProducerEpoch: -1, FirstSequence: -1}
	for i, text := range records {
		r := kmsg.Record{OffsetDelta: int32(i), TimestampDelta64: int64(i), Value: []byte(text)}
		if key, value, ok := strings.Cut(text, "="); ok {
			r.Key = []byte(key)
			r.Value = append([]byte(nil), value...) // null if it is empty
		}
		r.Length = int32(len(r.AppendTo(nil)) - 1)
		b.Records = r.AppendTo(b.Records)
	}
	return b
}

// from is like batchOf, for an idempotent producer.
func from(producer int64, sequence int32, records ...string) kmsg.RecordBatch {
	b := batchOf(records...)
	b.ProducerID = producer
	b.ProducerEpoch = 0
	b.FirstSequence = sequence
	return b
}

func (w *wire) newProducer() int64 {
	r := w.ask(kmsg.NewPtrInitProducerIDRequest()).(*kmsg.InitProducerIDResponse)
	code(w.t, "asking for a producer id", r.ErrorCode, nil)
	return r.ProducerID
}

// produce adds the true checksum to the batch's field, so that any value there damages it.
func produce(topic string, b kmsg.RecordBatch) *kmsg.ProduceRequest {
	b.Length = int32(49 + len(b.Records))
	b.MaxTimestamp = b.FirstTimestamp + int64(b.LastOffsetDelta)
	b.CRC += int32(crc32.Checksum(b.AppendTo(nil)[21:], crc32.MakeTable(crc32.Castagnoli)))
	return &kmsg.ProduceRequest{Version: 11, Acks: -1, TimeoutMillis: 30_000,
		Topics: []kmsg.ProduceRequestTopic{{Topic: topic,
			Partitions: []kmsg.ProduceRequestTopicPartition{{Records: b.AppendTo(nil)}}}}}
}

// produced also checks that an error never comes with an offset.
func (w *wire) produced(r kmsg.Response) (int64, int16) {
	w.t.Helper()
	p := r.(*kmsg.ProduceResponse).Topics[0].Partitions[0]
	if (p.BaseOffset == -1) != (p.ErrorCode != 0) {
		w.t.Fatalf("a produce got the offset %d and the error %v; want -1 exactly if there is an error",
			p.BaseOffset, errorOf(p.ErrorCode))
	}
	return p.BaseOffset, p.ErrorCode
}

func (w *wire) tryProduce(topic string, b kmsg.RecordBatch) int16 {
	_, c := w.produced(w.ask(produce(topic, b)))
	return c
}

func (w *wire) produce(topic string, b kmsg.RecordBatch) int64 {
	w.t.Helper()
	base, c := w.produced(w.ask(produce(topic, b)))
	code(w.t, "producing to "+topic, c, nil)
	return base
}

func fetch(topic string, offset int64, bytes int32) *kmsg.FetchRequest {
	r := kmsg.NewPtrFetchRequest()
	p := kmsg.NewFetchRequestTopicPartition()
	p.FetchOffset = offset
	p.PartitionMaxBytes = bytes
	r.Version = 12
	r.MaxBytes = bytes
	r.Topics = []kmsg.FetchRequestTopic{{Topic: topic, Partitions: []kmsg.FetchRequestTopicPartition{p}}}
	return r
}

func (w *wire) fetch(topic string, offset int64, bytes int32) *kmsg.FetchResponseTopicPartition {
	return &w.ask(fetch(topic, offset, bytes)).(*kmsg.FetchResponse).Topics[0].Partitions[0]
}

// record is what a consumer gets. A key or a value that is null is empty.
type record struct {
	offset     int64
	key, value string
}

func (r record) String() string {
	if len(r.value) > 40 {
		sum := crc32.ChecksumIEEE([]byte(r.value))
		return fmt.Sprintf("{offset %d, key %q, value of %d bytes with CRC %08x}", r.offset, r.key, len(r.value), sum)
	}
	return fmt.Sprintf("{offset %d, key %q, value %q}", r.offset, r.key, r.value)
}

// records returns those of a reply from an offset on. It decodes with the client's code, which
// checks the checksums.
func records(p *kmsg.FetchResponseTopicPartition, offset int64) (all []record, next int64) {
	decoded, next := kgo.ProcessFetchPartition(kgo.ProcessFetchPartitionOpts{Offset: offset}, p,
		kgo.DefaultDecompressor(), nil)
	for _, r := range must(decoded, decoded.Err).Records {
		all = append(all, record{offset: r.Offset, key: string(r.Key), value: string(r.Value)})
	}
	return all, next
}

func (w *wire) readAll(topic string) (all []record) {
	w.t.Helper()
	offset := w.offset(topic, earliest).Offset
	end := w.offset(topic, latest).Offset
	for offset < end {
		p := w.fetch(topic, offset, 1<<20)
		code(w.t, fmt.Sprintf("fetching %s at offset %d", topic, offset), p.ErrorCode, nil)
		some, next := records(p, offset)
		if next <= offset {
			w.t.Fatalf("a fetch of %s at offset %d did not get on, although the topic ends at %d", topic, offset, end)
		}
		all = append(all, some...)
		offset = next
	}
	return all
}

// latest, earliest and highestTime stand in the place of a time, in a request for an offset.
const latest, earliest, highestTime = -1, -2, -3

func listOffset(topic string, time int64) *kmsg.ListOffsetsRequest {
	return &kmsg.ListOffsetsRequest{Version: 7, ReplicaID: -1, Topics: []kmsg.ListOffsetsRequestTopic{{Topic: topic,
		Partitions: []kmsg.ListOffsetsRequestTopicPartition{{CurrentLeaderEpoch: -1, Timestamp: time}}}}}
}

func (w *wire) offset(topic string, time int64) kmsg.ListOffsetsResponseTopicPartition {
	return w.ask(listOffset(topic, time)).(*kmsg.ListOffsetsResponse).Topics[0].Partitions[0]
}

func deleteRecords(topic string, before int64) *kmsg.DeleteRecordsRequest {
	return &kmsg.DeleteRecordsRequest{TimeoutMillis: 30_000, Topics: []kmsg.DeleteRecordsRequestTopic{{Topic: topic,
		Partitions: []kmsg.DeleteRecordsRequestTopicPartition{{Offset: before}}}}}
}

func commit(group, topic string, offset int64, note string) *kmsg.OffsetCommitRequest {
	return &kmsg.OffsetCommitRequest{Version: 8, Group: group, Generation: -1, RetentionTimeMillis: -1,
		Topics: []kmsg.OffsetCommitRequestTopic{{Topic: topic,
			Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Offset: offset, Metadata: &note}}}}}
}

func (w *wire) commit(req *kmsg.OffsetCommitRequest) int16 {
	return w.ask(req).(*kmsg.OffsetCommitResponse).Topics[0].Partitions[0].ErrorCode
}

func committed(group, topic string) *kmsg.OffsetFetchRequest {
	return &kmsg.OffsetFetchRequest{Version: 7, Group: group,
		Topics: []kmsg.OffsetFetchRequestTopic{{Topic: topic, Partitions: []int32{0}}},
		Groups: []kmsg.OffsetFetchRequestGroup{{Group: group, MemberEpoch: -1,
			Topics: []kmsg.OffsetFetchRequestGroupTopic{{Topic: topic, Partitions: []int32{0}}}}}}
}

func (w *wire) committed(group, topic string) kmsg.OffsetFetchResponseTopicPartition {
	return w.ask(committed(group, topic)).(*kmsg.OffsetFetchResponse).Topics[0].Partitions[0]
}

func join(group, member string) *kmsg.JoinGroupRequest {
	return &kmsg.JoinGroupRequest{Version: 3, Group: group, MemberID: member, SessionTimeoutMillis: 600_000,
		RebalanceTimeoutMillis: 600_000,
		ProtocolType:           "test",
		Protocols:              []kmsg.JoinGroupRequestProtocol{{Name: "any", Metadata: []byte("wishes")}}}
}

func assign(group, member string, generation int32) *kmsg.SyncGroupRequest {
	return &kmsg.SyncGroupRequest{Group: group, MemberID: member, Generation: generation, ProtocolType: new("test"),
		Protocol:        new("any"),
		GroupAssignment: []kmsg.SyncGroupRequestGroupAssignment{{MemberID: member, MemberAssignment: []byte("all")}}}
}
