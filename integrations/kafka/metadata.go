package kafka

import (
	"errors"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/btrlog/btrlog/integrations/kafka/internal/catalog"
	"github.com/btrlog/btrlog/internal/auth"
)

// metadata answers Metadata, versions 0 to 12, with all gateways, and the leader of each partition
// of the named topics.
//
//   - A list of topics that is null means all that the user may describe. In version 0, an empty
//     list does too.
//   - A topic that does not exist is created, if the gateway and the user's rights allow it. From
//     version 4 on, the request must allow it too.
//   - From version 10 on, a topic may be named by its id.
func (c *call) metadata(req *kmsg.MetadataRequest) *kmsg.MetadataResponse {
	r := kmsg.NewPtrMetadataResponse()
	v := c.gateway.catalog.View()
	r.ClusterID = new(c.gateway.catalog.ID())
	// Any gateway can change the catalog. Naming one saves takeovers of its log.
	r.ControllerID = v.Owner(0).ID
	for _, g := range v.Gateways {
		r.Brokers = append(r.Brokers, kmsg.MetadataResponseBroker{NodeID: g.ID, Host: g.Host, Port: g.Port})
	}
	if req.Topics == nil || req.Version == 0 && len(req.Topics) == 0 {
		for _, name := range slices.Sorted(maps.Keys(v.Topics)) {
			if c.user.May(mayDescribe, name) {
				r.Topics = append(r.Topics, describeTopic(v, v.Topics[name]))
			}
		}
	}
	seen := once[[16]byte]{}
	for _, in := range req.Topics {
		t, err := c.topicByID(in.TopicID, mayDescribe)
		if in.Topic != nil && in.TopicID == [16]byte{} {
			t, err = c.findOrCreate(*in.Topic, req.AllowAutoTopicCreation || req.Version < 4)
		}
		if err != nil {
			out := kmsg.NewMetadataResponseTopic()
			out.Topic = in.Topic
			out.TopicID = in.TopicID
			out.ErrorCode, _ = c.gateway.explain(err, kerr.LeaderNotAvailable)
			r.Topics = append(r.Topics, out)
		} else if seen.first(t.ID) {
			r.Topics = append(r.Topics, describeTopic(v, t))
		}
	}
	return r
}

// findOrCreate looks again after a creation, so it does not matter if another request was first.
func (c *call) findOrCreate(name string, create bool) (*catalog.Topic, error) {
	t, err := c.topic(name, mayDescribe)
	if !errors.Is(err, kerr.UnknownTopicOrPartition) {
		return t, err
	}
	if err := catalog.CheckName(name); err != nil {
		return nil, err
	}
	if create && !c.gateway.cfg.NoAutoCreate && c.user.May(auth.Create, name) {
		err := c.create(&catalog.Topic{Name: name, Partitions: c.gateway.cfg.Partitions}, false)
		if err != nil && !errors.Is(err, kerr.TopicAlreadyExists) && !errors.Is(err, kerr.NotController) {
			return nil, err
		}
	}
	return c.topic(name, mayDescribe)
}

// describeTopic shows each leader as the only replica. The copies are on the log nodes.
func describeTopic(v *catalog.View, t *catalog.Topic) kmsg.MetadataResponseTopic {
	out := kmsg.NewMetadataResponseTopic()
	out.Topic = &t.Name
	out.TopicID = t.ID
	out.IsInternal = t.Name == offsetsTopic
	for i := range t.Partitions {
		p := kmsg.MetadataResponseTopicPartition{Partition: i, Leader: v.Owner(t.Slot(i)).ID,
			LeaderEpoch: v.Terms[t.Slot(i)]}
		if p.Leader < 0 {
			p.ErrorCode = kerr.LeaderNotAvailable.Code
		} else {
			p.Replicas = []int32{p.Leader}
			p.ISR = []int32{p.Leader}
		}
		out.Partitions = append(out.Partitions, p)
	}
	return out
}

// describeCluster answers DescribeCluster, version 0, with the part of metadata that is not about
// topics.
func (c *call) describeCluster(*kmsg.DescribeClusterRequest) *kmsg.DescribeClusterResponse {
	r := kmsg.NewPtrDescribeClusterResponse()
	v := c.gateway.catalog.View()
	r.ClusterID = c.gateway.catalog.ID()
	r.ControllerID = v.Owner(0).ID
	for _, g := range v.Gateways {
		r.Brokers = append(r.Brokers, kmsg.DescribeClusterResponseBroker{NodeID: g.ID, Host: g.Host, Port: g.Port})
	}
	return r
}

// findCoordinator answers FindCoordinator, versions 0 to 4, with the gateway that leads a group's
// shard. Version 4 asks about several groups at once. A question about a transaction is refused.
func (c *call) findCoordinator(req *kmsg.FindCoordinatorRequest) *kmsg.FindCoordinatorResponse {
	r := kmsg.NewPtrFindCoordinatorResponse()
	if req.Version < 4 {
		req.CoordinatorKeys = []string{req.CoordinatorKey}
	}
	for _, key := range req.CoordinatorKeys {
		out := kmsg.FindCoordinatorResponseCoordinator{Key: key, NodeID: -1, Port: -1}
		if g, err := c.coordinatorOf(key, req); err != nil {
			out.ErrorCode, out.ErrorMessage = c.gateway.explain(err, nil)
		} else {
			out.NodeID = g.ID
			out.Host = g.Host
			out.Port = g.Port
		}
		r.Coordinators = append(r.Coordinators, out)
	}
	if req.Version < 4 { // the one answer is not in a list
		out := r.Coordinators[0]
		return &kmsg.FindCoordinatorResponse{NodeID: out.NodeID, Host: out.Host, Port: out.Port,
			ErrorCode: out.ErrorCode, ErrorMessage: out.ErrorMessage}
	}
	return r
}

func (c *call) coordinatorOf(group string, req *kmsg.FindCoordinatorRequest) (catalog.Gateway, error) {
	transaction := req.CoordinatorType != 0
	switch {
	case transaction && req.Version < 3: // librdkafka repeats this after any other code
		return catalog.Gateway{}, noTransactions(kerr.TransactionalIDAuthorizationFailed)
	case transaction:
		return catalog.Gateway{}, errNoTransactions
	case !c.user.May(mayDescribe, group):
		return catalog.Gateway{}, kerr.GroupAuthorizationFailed
	}
	g := c.gateway.catalog.View().Owner(shardOf(group)) // a shard's slot has its number
	if g.ID < 0 {
		return catalog.Gateway{}, kerr.CoordinatorNotAvailable
	}
	return g, nil
}
