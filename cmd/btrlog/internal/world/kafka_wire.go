package world

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"net"
	"net/netip"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	// replyPatience outlasts a gateway's own wait for a commit.
	replyPatience = 7 * time.Second
	// retryPatience outlasts the replacement of a gateway.
	retryPatience = 15 * time.Second
)

// wire is a client of Kafka that hides nothing, so that a script can hold a request back and send
// it again. It stays in one region. One goroutine at a time may use it.
type wire struct {
	process  *process
	seeds    []string
	patience time.Duration
	// replyLimit is for one reply, and patience for all attempts.
	replyLimit time.Duration
	conns      map[string]net.Conn
	routes     map[route]string
	// isShaken means that a request has had no reply, and may still arrive.
	isShaken bool
}

// route is a partition, a group or a transactional id. With zero, any gateway will do.
type route struct {
	topic     string
	partition int32
	key       string
	keyType   int8
}

func routeOfGroup(name string) route      { return route{key: name} }
func routeOfTransactions(id string) route { return route{key: id, keyType: 1} }

func newWire(p *process, seeds []string) *wire {
	return &wire{
		process:    p,
		seeds:      seeds,
		patience:   retryPatience,
		replyLimit: replyPatience,
		conns:      map[string]net.Conn{},
		routes:     map[route]string{},
	}
}

// ask repeats a request as a client does, until its reply is final. The error is that of the reply.
func ask[R kmsg.Response](w *wire, to route, req kmsg.Request) (R, error) {
	deadline := time.Now().Add(w.patience)
	for pause := 20 * time.Millisecond; ; pause = min(2*pause, time.Second) {
		r, err := w.once(to, req)
		refusal, isRefusal := errors.AsType[*kerr.Error](err)
		isFinal := err == nil || isRefusal && !refusal.Retriable && refusal != kerr.ConcurrentTransactions
		if isFinal || !time.Now().Before(deadline) || awaits(w.process.ctx.Done(), pause) {
			typed, _ := r.(R)
			return typed, err
		}
	}
}

func (w *wire) once(to route, req kmsg.Request) (r kmsg.Response, err error) {
	if len(w.seeds) == 0 {
		return nil, errors.New("no gateway runs")
	}
	if w.routes[to] == "" {
		w.routes[to], err = w.find(to)
	}
	if err == nil {
		r, err = w.exchange(w.routes[to], req)
	}
	if err != nil {
		delete(w.routes, to)
		w.seeds = append(w.seeds[1:], w.seeds[0])
	}
	return r, err
}

func (w *wire) find(to route) (address string, _ error) {
	switch {
	case to.key != "":
		req := &kmsg.FindCoordinatorRequest{Version: 3, CoordinatorKey: to.key, CoordinatorType: to.keyType}
		r, err := w.exchange(w.seeds[0], req)
		if err != nil {
			return "", err
		}
		found := r.(*kmsg.FindCoordinatorResponse)
		return fmt.Sprint(found.Host, ":", found.Port), nil
	case to.topic == "":
		return w.seeds[0], nil
	}

	req := &kmsg.MetadataRequest{Version: 9, Topics: []kmsg.MetadataRequestTopic{{Topic: &to.topic}}}
	r, err := w.exchange(w.seeds[0], req)
	if err != nil {
		return "", err
	}
	found := r.(*kmsg.MetadataResponse)
	for _, p := range found.Topics[0].Partitions {
		for _, b := range found.Brokers {
			if p.Partition == to.partition && b.NodeID == p.Leader {
				return fmt.Sprint(b.Host, ":", b.Port), nil
			}
		}
	}
	return "", kerr.LeaderNotAvailable
}

func (w *wire) exchange(address string, req kmsg.Request) (kmsg.Response, error) {
	if regionOf(netip.MustParseAddrPort(address).Addr()) != regionOf(w.process.addr) {
		return nil, errors.New("the gateway is in another region")
	}
	if w.conns[address] == nil {
		ctx, cancel := context.WithTimeout(w.process.ctx, time.Second)
		defer cancel()
		conn, err := w.process.host.DialContext(ctx, "tcp", address)
		if err != nil {
			return nil, err
		}
		w.conns[address] = conn
	}
	r, err := roundTrip(w.conns[address], req, w.replyLimit)
	if err != nil {
		delete(w.conns, address) // it stays open, so that a gateway which wakes up still obeys
		w.isShaken = true
		return nil, err
	}
	return r, kerr.ErrorForCode(codeOf(r))
}

func roundTrip(conn net.Conn, req kmsg.Request, limit time.Duration) (kmsg.Response, error) {
	_ = conn.SetDeadline(time.Now().Add(limit)) // if it is closed, the write says so
	if _, err := conn.Write(new(kmsg.RequestFormatter).AppendRequest(nil, req, 0)); err != nil {
		return nil, err
	}
	var size uint32
	if err := binary.Read(conn, binary.BigEndian, &size); err != nil {
		return nil, err
	}
	body := make([]byte, size)
	if _, err := io.ReadFull(conn, body); err != nil {
		return nil, err
	}
	r := req.ResponseKind()
	if r.IsFlexible() {
		body = body[1:]
	}
	return r, r.ReadFrom(body[4:])
}

// codeOf returns the error of a reply that is about one thing.
func codeOf(r kmsg.Response) int16 {
	switch r := r.(type) {
	case *kmsg.FindCoordinatorResponse:
		return r.ErrorCode
	case *kmsg.InitProducerIDResponse:
		return r.ErrorCode
	case *kmsg.AddOffsetsToTxnResponse:
		return r.ErrorCode
	case *kmsg.EndTxnResponse:
		return r.ErrorCode
	case *kmsg.ConsumerGroupHeartbeatResponse:
		return r.ErrorCode
	case *kmsg.MetadataResponse:
		return r.Topics[0].ErrorCode
	case *kmsg.CreateTopicsResponse:
		return r.Topics[0].ErrorCode
	case *kmsg.CreatePartitionsResponse:
		return r.Topics[0].ErrorCode
	case *kmsg.AlterConfigsResponse:
		return r.Resources[0].ErrorCode
	case *kmsg.ProduceResponse:
		return r.Topics[0].Partitions[0].ErrorCode
	case *kmsg.FetchResponse:
		return r.Topics[0].Partitions[0].ErrorCode
	case *kmsg.AddPartitionsToTxnResponse:
		return r.Topics[0].Partitions[0].ErrorCode
	case *kmsg.TxnOffsetCommitResponse:
		return r.Topics[0].Partitions[0].ErrorCode
	case *kmsg.OffsetFetchResponse:
		return r.Topics[0].Partitions[0].ErrorCode
	}
	panic(fmt.Sprintf("the world does not know %T", r))
}

// transactionalBatch has one record.
func transactionalBatch(id int64, epoch int16, sequence int32, key, value string) []byte {
	const transactional, behindLength, behindChecksum = 0x10, 12, 21
	r := kmsg.Record{Key: []byte(key), Value: []byte(value)}
	r.Length = int32(len(r.AppendTo(nil)) - 1)
	b := kmsg.RecordBatch{
		Magic:          2,
		Attributes:     transactional,
		FirstTimestamp: time.Now().UnixMilli(),
		MaxTimestamp:   time.Now().UnixMilli(),
		ProducerID:     id,
		ProducerEpoch:  epoch,
		FirstSequence:  sequence,
		NumRecords:     1,
		Records:        r.AppendTo(nil),
	}
	draft := b.AppendTo(nil)
	b.Length = int32(len(draft) - behindLength)
	b.CRC = int32(crc32.Checksum(draft[behindChecksum:], crc32.MakeTable(crc32.Castagnoli)))
	return b.AppendTo(nil)
}
