package kafka

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/btrlog/btrlog/integrations/kafka/internal/coordinator"
	"github.com/btrlog/btrlog/integrations/kafka/internal/group"
	"github.com/btrlog/btrlog/integrations/kafka/internal/txn"
	"github.com/btrlog/btrlog/internal/tenancy"
)

// produceAdds and the others are the first versions of KIP-890. From them on, a write adds its own
// partition or group to the transaction, and each transaction has its own epoch.
const produceAdds, offsetsAdd, endRaises = 12, 5, 5

// knowsFenced and knowsAbortable have the first version of each request whose clients know a code.
var (
	knowsFenced = map[kmsg.Key]int16{
		kmsg.InitProducerID: 4, kmsg.AddPartitionsToTxn: 2, kmsg.AddOffsetsToTxn: 2, kmsg.EndTxn: 2,
	}
	knowsAbortable = map[kmsg.Key]int16{kmsg.Produce: 11, kmsg.TxnOffsetCommit: 4}
)

// inClientsTerms replaces a refusal of the coordinator that the client would not know.
func (c *call) inClientsTerms(err error) error {
	knows := func(since map[kmsg.Key]int16) bool {
		first, ever := since[kmsg.Key(c.request.body.Key())]
		return ever && c.request.body.GetVersion() >= first
	}
	switch {
	case errors.Is(err, kerr.ProducerFenced) && !knows(knowsFenced):
		return kerr.InvalidProducerEpoch
	case errors.Is(err, kerr.TransactionAbortable) && !knows(knowsAbortable):
		return kerr.InvalidTxnState
	}
	return err
}

func isPrintable(name string) bool {
	return name != "" && len(name) <= 1024 && utf8.ValidString(name) && !strings.ContainsFunc(name, unicode.IsControl)
}

// transactionName checks a transactional id, and returns the coordinator's name for it.
func (c *call) transactionName(id string, r right) (string, error) {
	switch {
	case !c.mayOnTransactions(r, id):
		return "", kerr.TransactionalIDAuthorizationFailed
	case !isPrintable(id):
		return "", fmt.Errorf("%w A transactional id has 1 to 1024 bytes, and no control characters",
			kerr.InvalidRequest)
	}
	return c.namespace() + id, nil
}

// coordinated is a producer's request, once its transactional id has passed the checks.
type coordinated func(ctx context.Context, co *coordinator.Coordinator, name string) error

// onCoordinator returns the code for a request. If its outcome is unknown, the client repeats it.
func (c *call) onCoordinator(id string, use coordinated) int16 {
	name, err := c.transactionName(id, toWrite)
	if err == nil && c.pay(tenancy.Rates{Appends: 1, Bytes: c.size}) != nil {
		err = kerr.CoordinatorLoadInProgress
	}

	if err == nil && !c.gateway.catalog.View().HasTransactions {
		err = c.gateway.catalog.AllowTransactions(c.limited(c.gateway.ctx, patience))
	}

	var co *coordinator.Coordinator
	if err == nil {
		co, err = c.gateway.awaitCoordinator(c.ctx)
	}
	if err == nil {
		ctx, cancel := context.WithTimeout(c.ctx, commitPatience)
		defer cancel()
		err = use(ctx, co, name)
	}
	code, _ := c.gateway.explain(c.inClientsTerms(err), kerr.CoordinatorNotAvailable)
	return code
}

// initProducerID answers InitProducerID, versions 0 to 5. It gives a producer the id by which
// partitions recognise its repeated batches. Without a transactional id, that is always new and has
// epoch 0, also if the request names an old one.
func (c *call) initProducerID(req *kmsg.InitProducerIDRequest) *kmsg.InitProducerIDResponse {
	var p txn.Producer
	var code int16
	switch {
	case req.TransactionalID != nil:
		p, code = c.initTransactions(req)
	case !c.has(tenancy.Append):
		code = kerr.ClusterAuthorizationFailed.Code
	default:
		p.ID = c.gateway.session.Load().ProducerID()
		if p.ID < 0 {
			// After other codes, Java's producer looks for the coordinator of a transaction.
			code = kerr.CoordinatorLoadInProgress.Code
		}
	}
	if code != 0 {
		p = txn.Producer{ID: -1, Epoch: -1}
	}
	return &kmsg.InitProducerIDResponse{ErrorCode: code, ProducerID: p.ID, ProducerEpoch: p.Epoch}
}

func (c *call) initTransactions(req *kmsg.InitProducerIDRequest) (p txn.Producer, code int16) {
	start := coordinator.Start{
		Tenant:  c.namespace(),
		Timeout: req.TransactionTimeoutMillis,
		Was:     txn.Producer{ID: req.ProducerID, Epoch: req.ProducerEpoch},
	}
	switch {
	case (start.Was.ID < 0) != (start.Was.Epoch < 0):
		return p, kerr.InvalidRequest.Code
	case start.Timeout <= 0 || int64(start.Timeout) > c.gateway.cfg.MaxTransactionTimeout.Milliseconds():
		return p, kerr.InvalidTransactionTimeout.Code
	}
	initialize := func(ctx context.Context, co *coordinator.Coordinator, name string) (err error) {
		start.Name = name
		p, err = co.Init(ctx, start)
		return err
	}
	code = c.onCoordinator(*req.TransactionalID, initialize)
	return p, code
}

func (c *call) addPlaces(id string, p txn.Producer, places ...txn.Place) int16 {
	return c.onCoordinator(id, func(ctx context.Context, co *coordinator.Coordinator, name string) error {
		_, err := co.Enlist(ctx, txn.Enlistment{Name: name, Producer: p, Places: places})
		return err
	})
}

// addPartitions answers AddPartitionsToTxn, versions 0 to 3, with which an older client announces
// where it will write. It adds all partitions or none.
func (c *call) addPartitions(req *kmsg.AddPartitionsToTxnRequest) *kmsg.AddPartitionsToTxnResponse {
	r := kmsg.NewPtrAddPartitionsToTxnResponse()
	var places []txn.Place
	var shared int16 // the code of the partitions that have none of their own
	for _, topic := range req.Topics {
		out := kmsg.AddPartitionsToTxnResponseTopic{Topic: topic.Topic}
		for _, index := range topic.Partitions {
			p, code := c.consumed(topic.Topic, index, toWrite)
			if topic.Topic == offsetsTopic {
				code = kerr.TopicAuthorizationFailed.Code
			}
			if code != 0 {
				shared = kerr.OperationNotAttempted.Code
			}
			places = append(places, p)
			out.Partitions = append(out.Partitions,
				kmsg.AddPartitionsToTxnResponseTopicPartition{Partition: index, ErrorCode: code})
		}
		r.Topics = append(r.Topics, out)
	}

	if shared == 0 && len(places) > 0 {
		shared = c.addPlaces(req.TransactionalID, txn.Producer{ID: req.ProducerID, Epoch: req.ProducerEpoch}, places...)
	}
	for _, topic := range r.Topics {
		for i, p := range topic.Partitions {
			topic.Partitions[i].ErrorCode = cmp.Or(p.ErrorCode, shared)
		}
	}
	return r
}

func placeOfGroup(name string) txn.Place { return txn.Place{Index: int32(shardOf(name))} }

// addOffsets answers AddOffsetsToTxn, versions 0 to 4. It is like addPartitions, for a group.
func (c *call) addOffsets(req *kmsg.AddOffsetsToTxnRequest) *kmsg.AddOffsetsToTxnResponse {
	if c.mayOnTransactions(toWrite, req.TransactionalID) && !c.mayOnGroup(toRead, req.Group) {
		return &kmsg.AddOffsetsToTxnResponse{ErrorCode: kerr.GroupAuthorizationFailed.Code}
	}
	p := txn.Producer{ID: req.ProducerID, Epoch: req.ProducerEpoch}
	return &kmsg.AddOffsetsToTxnResponse{ErrorCode: c.addPlaces(req.TransactionalID, p, placeOfGroup(req.Group))}
}

// endTransaction answers EndTxn, versions 0 to 5. The reply waits for the commit of the decision,
// and briefly for the markers.
func (c *call) endTransaction(req *kmsg.EndTxnRequest) *kmsg.EndTxnResponse {
	r := kmsg.NewPtrEndTxnResponse()
	end := func(ctx context.Context, co *coordinator.Coordinator, name string) error {
		next, err := co.End(ctx, coordinator.Ending{
			Name:     name,
			Producer: txn.Producer{ID: req.ProducerID, Epoch: req.ProducerEpoch},
			Commit:   req.Commit,
			Raises:   req.Version >= endRaises,
		})
		if err == nil {
			r.ProducerID = next.ID
			r.ProducerEpoch = next.Epoch
		}
		return err
	}
	r.ErrorCode = c.onCoordinator(req.TransactionalID, end)
	return r
}

// enlist asks the coordinator, wherever that is, whether a producer may write here. A trouble of
// the coordinator becomes the error meanwhile, because the client would take its code to be about
// this gateway.
func (c *call) enlist(ctx context.Context, in txn.Enlistment, meanwhile *kerr.Error) (serial int64, _ error) {
	a, err := c.gateway.tellCoordinator(ctx, message{Enlist: &in})
	if err == nil {
		return a.Serial, nil
	}
	code, _ := c.gateway.explain(c.inClientsTerms(err), meanwhile)
	if err = kerr.ErrorForCode(code); kerr.IsRetriable(err) || err == kerr.ConcurrentTransactions {
		return 0, meanwhile
	}
	return 0, err
}

// commitPending answers TxnOffsetCommit, versions 0 to 5. It is like offsetCommit, but the offsets
// count only once their transaction commits.
func (c *call) commitPending(req *kmsg.TxnOffsetCommitRequest) *kmsg.TxnOffsetCommitResponse {
	r := kmsg.NewPtrTxnOffsetCommitResponse()
	offsets := map[group.Partition]group.Offset{}
	for _, topic := range req.Topics {
		out := kmsg.TxnOffsetCommitResponseTopic{Topic: topic.Topic}
		for _, in := range topic.Partitions {
			code := c.addOffset(offsets, topic.Topic, kmsg.OffsetCommitRequestTopicPartition{
				Partition:   in.Partition,
				Offset:      in.Offset,
				LeaderEpoch: in.LeaderEpoch,
				Metadata:    in.Metadata,
			})
			out.Partitions = append(out.Partitions,
				kmsg.TxnOffsetCommitResponseTopicPartition{Partition: in.Partition, ErrorCode: code})
		}
		r.Topics = append(r.Topics, out)
	}

	code := c.storePending(req, offsets)
	if code == kerr.CoordinatorLoadInProgress.Code && req.Version < 2 { // that client would give up
		code = kerr.CoordinatorNotAvailable.Code
	}
	for _, topic := range r.Topics {
		for i, p := range topic.Partitions {
			topic.Partitions[i].ErrorCode = cmp.Or(p.ErrorCode, code)
		}
	}
	return r
}

func (c *call) storePending(req *kmsg.TxnOffsetCommitRequest, offsets map[group.Partition]group.Offset) (code int16) {
	name, err := c.transactionName(req.TransactionalID, toWrite)
	if err != nil || len(offsets) == 0 {
		code, _ = c.gateway.explain(err, nil)
		return code
	}
	return c.codeOf(req.Group, toRead, func(s *group.Shard) int16 {
		// The shard is enlisted before it takes the offsets, or a crash could leave them pending
		// with no marker to come.
		serial, err := c.enlist(c.ctx, txn.Enlistment{
			Name:       name,
			Producer:   txn.Producer{ID: req.ProducerID, Epoch: req.ProducerEpoch},
			Places:     []txn.Place{placeOfGroup(req.Group)},
			VerifyOnly: req.Version < offsetsAdd,
		}, kerr.CoordinatorLoadInProgress)
		if code, _ := c.gateway.explain(err, nil); code != 0 {
			return code
		}

		return s.CommitPending(req, serial, offsets)
	})
}
