package kafka

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/btrlog/btrlog/integrations/kafka/internal/catalog"
	"github.com/btrlog/btrlog/internal/tenancy"
)

// The copies of a partition are on the log nodes, so a gateway has no replicas to move. A log has
// at least as many copies as its topic's replication factor. Tools compare that factor with the one
// that they asked for, so clients are not shown further copies.

var (
	errReplicas = fmt.Errorf("%w A topic has 1 to %d replicas", kerr.InvalidReplicationFactor, catalog.MaxReplicas)
	errMove     = fmt.Errorf("%w The gateways choose the leaders. A reassignment can only change the number of "+
		"replicas, for all partitions of a topic at once", kerr.InvalidReplicaAssignment)
)

// alterAssignments answers AlterPartitionReassignments, versions 0 to 1. The change is complete
// when it replies.
func (c *call) alterAssignments(req *kmsg.AlterPartitionAssignmentsRequest) *kmsg.AlterPartitionAssignmentsResponse {
	r := kmsg.NewPtrAlterPartitionAssignmentsResponse()
	r.AllowReplicationFactorChange = req.Version < 1 || req.AllowReplicationFactorChange
	for _, in := range req.Topics {
		code, message := c.gateway.explain(c.reassign(in, r.AllowReplicationFactorChange), kerr.RequestTimedOut)
		out := kmsg.AlterPartitionAssignmentsResponseTopic{Topic: in.Topic}
		for _, p := range in.Partitions {
			out.Partitions = append(out.Partitions, kmsg.AlterPartitionAssignmentsResponseTopicPartition{
				Partition:    p.Partition,
				ErrorCode:    code,
				ErrorMessage: message,
			})
		}
		r.Topics = append(r.Topics, out)
	}
	return r
}

// reassign accepts an assignment that changes nothing, or the number of replicas of a whole topic.
func (c *call) reassign(in kmsg.AlterPartitionAssignmentsRequestTopic, mayResize bool) error {
	t, err := c.topic(in.Topic, toReshape)
	if err != nil {
		return err
	}
	v := c.gateway.catalog.View()
	named := map[int32]bool{}
	counts := map[int]bool{}
	changes := false
	shown := c.gateway.countReplicas(c.ctx, t)
	for _, p := range in.Partitions {
		switch {
		case p.Partition < 0 || p.Partition >= t.Partitions:
			return kerr.UnknownTopicOrPartition
		case p.Replicas == nil: // it cancels
			return kerr.NoReassignmentInProgress
		}
		named[p.Partition] = true
		counts[len(p.Replicas)] = true
		leader := v.Owner(t.Slot(p.Partition)).ID
		changes = changes || len(p.Replicas) != t.Needs().Copies ||
			!slices.Equal(p.Replicas, v.Replicas(leader, shown[p.Partition].all))
	}
	if !changes {
		return nil
	}
	count := len(in.Partitions[0].Replicas)
	differs := func(s replicaCount) bool { return s.all != count }
	isSame := count == t.Needs().Copies && !slices.ContainsFunc(shown, differs)
	switch {
	case len(named) < int(t.Partitions) || len(counts) > 1 || isSame:
		return errMove
	case count < 1 || count > catalog.MaxReplicas:
		return errReplicas
	case !mayResize:
		return fmt.Errorf("%w The request does not allow it to change", kerr.InvalidReplicationFactor)
	}
	if err := c.pay(tenancy.Rates{Opens: 1}); err != nil {
		return err
	}
	end := c.announceTopic(actionChangeTopic, t, fmt.Sprint(count, " replicas"))
	if err := c.gateway.catalog.Strengthen(c.ctx, t, catalog.Shape{Copies: count}, false); err != nil {
		return end(err)
	}
	return end(c.gateway.catalog.EditStrengthened(c.ctx, t, func(t *catalog.Topic) error {
		t.Replicas = int16(count)
		return nil
	}))
}

// listReassignments answers ListPartitionReassignments, version 0. None is ever in progress.
func (*call) listReassignments(*kmsg.ListPartitionReassignmentsRequest) *kmsg.ListPartitionReassignmentsResponse {
	return kmsg.NewPtrListPartitionReassignmentsResponse()
}

// electLeaders answers ElectLeaders, versions 0 to 2. A partition's leader is always its first
// replica, so none needs an election.
func (c *call) electLeaders(req *kmsg.ElectLeadersRequest) *kmsg.ElectLeadersResponse {
	r := kmsg.NewPtrElectLeadersResponse()
	for _, in := range req.Topics {
		out := kmsg.ElectLeadersResponseTopic{Topic: in.Topic}
		for _, index := range in.Partitions {
			_, code := c.consumed(in.Topic, index, toDescribe)
			out.Partitions = append(out.Partitions, kmsg.ElectLeadersResponseTopicPartition{
				Partition: index,
				ErrorCode: cmp.Or(code, kerr.ElectionNotNeeded.Code),
			})
		}
		r.Topics = append(r.Topics, out)
	}
	return r
}
