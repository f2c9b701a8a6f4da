package kafka

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/btrlog/btrlog/integrations/kafka/internal/catalog"
	"github.com/btrlog/btrlog/integrations/kafka/internal/coordinator"
	"github.com/btrlog/btrlog/integrations/kafka/internal/group"
	"github.com/btrlog/btrlog/integrations/kafka/internal/partition"
	"github.com/btrlog/btrlog/integrations/kafka/internal/txn"
	"github.com/btrlog/btrlog/internal/tenancy"
)

// This file answers the requests of kafka-transactions.sh.

// transactionEntries is like [coordinator.Coordinator.Entries]. A question extends no catalog.
func (c *call) transactionEntries(names []string) (map[string]*coordinator.Entry, error) {
	if !c.gateway.catalog.View().HasTransactions {
		return nil, nil
	}
	co, err := c.gateway.awaitCoordinator(c.ctx)
	if err != nil {
		return nil, err
	}
	return co.Entries(c.limited(c.ctx, commitPatience), names)
}

// listTransactions answers ListTransactions, versions 0 to 2. A client asks every gateway, and only
// the coordinator's has any.
func (c *call) listTransactions(req *kmsg.ListTransactionsRequest) *kmsg.ListTransactionsResponse {
	r := kmsg.NewPtrListTransactionsResponse()
	r.UnknownStateFilters = slices.DeleteFunc(slices.Clone(req.StateFilters), func(state string) bool {
		return slices.Contains(coordinator.States, state)
	})
	text := cmp.Or(*cmp.Or(req.TransactionalIDPattern, new("")), ".*")
	pattern, err := group.Compile(text)
	if err != nil {
		r.ErrorCode = kerr.InvalidRegularExpression.Code
		return r
	}
	if c.gateway.catalog.View().Owner(catalog.CoordinatorSlot).ID != c.gateway.cfg.ID {
		return r
	}
	entries, err := c.transactionEntries(nil)
	if err != nil { // a partial list would pass for a whole one
		c.gateway.explain(err, kerr.CoordinatorLoadInProgress) // counts and logs it
		r.ErrorCode = kerr.CoordinatorLoadInProgress.Code
		return r
	}

	slices.Sort(req.ProducerIDFilters)
	states := slices.Compact(slices.Sorted(slices.Values(req.StateFilters)))
	for _, name := range slices.Sorted(maps.Keys(entries)) {
		e := entries[name]
		id, isVisible := strings.CutPrefix(name, c.namespace())
		switch {
		case !isVisible || !c.mayOnTransactions(toDescribe, id) || !pattern.MatchString(id):
		case !isChosen(states, e.State()) || !isChosen(req.ProducerIDFilters, e.Producer.ID):
		case req.DurationFilterMillis >= 0 && time.Now().UnixMilli()-e.Began <= req.DurationFilterMillis:
		default:
			r.TransactionStates = append(r.TransactionStates, kmsg.ListTransactionsResponseTransactionState{
				TransactionalID:  id,
				ProducerID:       e.Producer.ID,
				TransactionState: e.State(),
			})
		}
	}
	return r
}

// isChosen applies a sorted filter. An empty one lets all pass.
func isChosen[T cmp.Ordered](filter []T, value T) bool {
	_, found := slices.BinarySearch(filter, value)
	return found || len(filter) == 0
}

// describeTransactions answers DescribeTransactions, version 0.
func (c *call) describeTransactions(req *kmsg.DescribeTransactionsRequest) *kmsg.DescribeTransactionsResponse {
	ids := slices.Compact(slices.Sorted(slices.Values(req.TransactionalIDs)))
	names := make([]string, len(ids))
	refusals := make([]error, len(ids))
	for i, id := range ids {
		names[i], refusals[i] = c.transactionName(id, toDescribe)
	}
	entries, failure := c.transactionEntries(names)

	r := kmsg.NewPtrDescribeTransactionsResponse()
	for i, id := range ids {
		out := kmsg.DescribeTransactionsResponseTransactionState{TransactionalID: id}
		e := entries[names[i]]
		switch err := cmp.Or(refusals[i], failure); {
		case err != nil:
			out.ErrorCode, _ = c.gateway.explain(err, kerr.NotCoordinator)
		case e == nil:
			out.ErrorCode = kerr.TransactionalIDNotFound.Code
		default:
			out.State = e.State()
			out.TimeoutMillis = e.Timeout
			out.StartTimestamp = cmp.Or(e.Began, -1)
			out.ProducerID = e.Producer.ID
			out.ProducerEpoch = e.Producer.Epoch
			out.Topics = c.topicsOf(e.Places)
		}
		r.TransactionStates = append(r.TransactionStates, out)
	}
	return r
}

// topicsOf lists the places that the user may see. All groups count as the one partition of
// offsetsTopic.
func (c *call) topicsOf(places []txn.Place) (all []kmsg.DescribeTransactionsResponseTransactionStateTopic) {
	indexes := map[string][]int32{}
	for _, p := range places {
		if t, err := c.topicByID(p.Topic, toDescribe); err == nil {
			indexes[t.Name] = append(indexes[t.Name], p.Index)
		} else if p.IsShard() && c.mayOnTopic(toDescribe, offsetsTopic) {
			indexes[offsetsTopic] = []int32{0}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(indexes)) {
		all = append(all,
			kmsg.DescribeTransactionsResponseTransactionStateTopic{Topic: name, Partitions: indexes[name]})
	}
	return all
}

// describeProducers answers DescribeProducers, version 0.
func (c *call) describeProducers(req *kmsg.DescribeProducersRequest) *kmsg.DescribeProducersResponse {
	r := kmsg.NewPtrDescribeProducersResponse()
	var all []query
	seen := once[txn.Place]{}
	for _, topic := range req.Topics {
		t, err := c.topic(topic.Topic, toListProducers)
		outs := make([]kmsg.DescribeProducersResponseTopicPartition, len(topic.Partitions))
		r.Topics = append(r.Topics, kmsg.DescribeProducersResponseTopic{Topic: topic.Topic, Partitions: outs})
		for i, index := range topic.Partitions {
			outs[i].Partition = index
			q := query{topic: t, index: index, epoch: anyEpoch}
			q.ask = func(_ context.Context, p *partition.Partition, _ int32) (partition.Found, error) {
				outs[i].ActiveProducers = p.Producers()
				return partition.Found{}, nil
			}
			q.answer = func(_ partition.Found, code int16) { outs[i].ErrorCode = code }
			switch {
			case err != nil:
				c.failQuery(q, err)
			case !seen.first(keyOf(t, index)):
				c.failQuery(q, kerr.InvalidRequest)
			default:
				all = append(all, q)
			}
		}
	}
	c.runQueries(all)
	return r
}

// writeMarkers answers WriteTxnMarkers, versions 0 to 2, with which an administrator aborts a
// transaction. Kafka would do that in the named partition alone, and so tear it. Here the
// coordinator aborts it everywhere.
func (c *call) writeMarkers(req *kmsg.WriteTxnMarkersRequest) *kmsg.WriteTxnMarkersResponse {
	r := kmsg.NewPtrWriteTxnMarkersResponse()
	for _, marker := range req.Markers {
		out := kmsg.WriteTxnMarkersResponseMarker{ProducerID: marker.ProducerID}
		for _, topic := range marker.Topics {
			outs := make([]kmsg.WriteTxnMarkersResponseMarkerTopicPartition, len(topic.Partitions))
			for i, index := range topic.Partitions {
				outs[i].Partition = index
				err := c.abortAt(marker, topic.Topic, index)
				outs[i].ErrorCode, _ = c.gateway.explain(err, kerr.NotLeaderForPartition)
			}
			out.Topics = append(out.Topics,
				kmsg.WriteTxnMarkersResponseMarkerTopic{Topic: topic.Topic, Partitions: outs})
		}
		r.Markers = append(r.Markers, out)
	}
	return r
}

func (c *call) abortAt(marker kmsg.WriteTxnMarkersRequestMarker, topic string, index int32) error {
	switch {
	case !c.has(tenancy.Admin):
		return kerr.ClusterAuthorizationFailed
	case marker.Committed:
		return kerr.InvalidRequest
	}
	t, err := c.topic(topic, toWrite)
	if err != nil {
		return err
	}
	l, err := c.leaderOf(t, index, anyEpoch)
	if err != nil {
		return err
	}
	p, err := l.awaitBriefly(c.ctx)
	if err != nil {
		return err
	}
	serial := p.SerialOf(txn.Producer{ID: marker.ProducerID, Epoch: marker.ProducerEpoch})
	if serial == 0 {
		return cmp.Or[error](c.vouch(l), kerr.InvalidProducerEpoch)
	}

	end := c.announceTopic(actionAbort, t, fmt.Sprintf("partition %d, producer %d", index, marker.ProducerID))
	_, err = c.gateway.tellCoordinator(c.ctx, message{Abort: serial})
	return end(err)
}
