package kafka

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/btrlog/btrlog/integrations/kafka/internal/catalog"
	"github.com/btrlog/btrlog/internal/tenancy"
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
			if c.mayOnTopic(toDescribe, name) {
				r.Topics = append(r.Topics, c.describeTopic(v, v.Topics[name]))
			}
		}
	}
	seen := once[[16]byte]{}
	for _, in := range req.Topics {
		t, err := c.topicByID(in.TopicID, toDescribe)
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
			r.Topics = append(r.Topics, c.describeTopic(v, t))
		}
	}

	if req.IncludeClusterAuthorizedOperations {
		r.AuthorizedOperations = c.clusterOperations()
	}
	for i, t := range r.Topics {
		if req.IncludeTopicAuthorizedOperations && t.ErrorCode == 0 {
			r.Topics[i].AuthorizedOperations = c.topicOperations(*t.Topic)
		}
	}
	return r
}

// findOrCreate looks again after a creation, so it does not matter if another request was first.
func (c *call) findOrCreate(name string, create bool) (*catalog.Topic, error) {
	t, err := c.topic(name, toDescribe)
	if !errors.Is(err, kerr.UnknownTopicOrPartition) {
		return t, err
	}
	if err := catalog.CheckName(name); err != nil {
		return nil, err
	}
	if create && !c.gateway.cfg.NoAutoCreate && c.mayOnTopic(toCreate, name) {
		err := c.create(&catalog.Topic{Name: name, Partitions: c.gateway.cfg.Partitions}, false)
		if errors.Is(err, errQuota) {
			return nil, kerr.LeaderNotAvailable // clients ask again only after this code
		}
		if err != nil && !errors.Is(err, kerr.TopicAlreadyExists) && !errors.Is(err, kerr.NotController) {
			return nil, err
		}
	}
	return c.topic(name, toDescribe)
}

// describeTopic names a gateway for each replica; see replicas.go.
func (c *call) describeTopic(v *catalog.View, t *catalog.Topic) kmsg.MetadataResponseTopic {
	counts := c.gateway.countReplicas(c.ctx, t)
	out := kmsg.NewMetadataResponseTopic()
	out.Topic = &t.Name
	out.TopicID = t.ID
	out.IsInternal = t.Name == offsetsTopic
	for i := range t.Partitions {
		p := kmsg.MetadataResponseTopicPartition{Partition: i, Leader: v.Owner(t.Slot(i)).ID,
			LeaderEpoch: v.Terms[t.Slot(i)]}
		p.Replicas = v.Replicas(p.Leader, counts[i].all)
		if p.Leader < 0 {
			p.ErrorCode = kerr.LeaderNotAvailable.Code
		} else {
			p.ISR = p.Replicas[:counts[i].inSync]
		}
		out.Partitions = append(out.Partitions, p)
	}
	return out
}

// brokers and controllers are the types of endpoint for which DescribeCluster can ask.
const brokers, controllers = 1, 2

// describeCluster answers DescribeCluster, versions 0 to 2, with the part of metadata that is not
// about topics. There are no controllers, and no fenced brokers.
func (c *call) describeCluster(req *kmsg.DescribeClusterRequest) *kmsg.DescribeClusterResponse {
	r := kmsg.NewPtrDescribeClusterResponse()
	r.EndpointType = brokers
	if req.Version >= 1 && req.EndpointType != brokers {
		r.ErrorCode = kerr.UnsupportedEndpointType.Code
		if req.EndpointType == controllers {
			r.ErrorCode = kerr.MismatchedEndpointType.Code
		}
		return r
	}
	if req.IncludeClusterAuthorizedOperations {
		r.ClusterAuthorizedOperations = c.clusterOperations()
	}
	v := c.gateway.catalog.View()
	r.ClusterID = c.gateway.catalog.ID()
	r.ControllerID = v.Owner(0).ID
	for _, g := range v.Gateways {
		r.Brokers = append(r.Brokers, kmsg.DescribeClusterResponseBroker{NodeID: g.ID, Host: g.Host, Port: g.Port})
	}
	return r
}

// clusterOperations returns a bit for each of Kafka's operations that the user has on the cluster.
func (c *call) clusterOperations() (bits int32) {
	for op, needs := range map[kmsg.ACLOperation]tenancy.Ops{
		kmsg.ACLOperationDescribe:        mayDescribe,
		kmsg.ACLOperationDescribeConfigs: mayDescribe,
		kmsg.ACLOperationIdempotentWrite: tenancy.Append,
		kmsg.ACLOperationCreate:          tenancy.Create,
		kmsg.ACLOperationAlter:           tenancy.Admin,
		kmsg.ACLOperationAlterConfigs:    tenancy.Admin,
		kmsg.ACLOperationClusterAction:   tenancy.Admin,
	} {
		if c.has(needs) {
			bits |= 1 << op
		}
	}
	return bits
}

// findCoordinator answers FindCoordinator, versions 0 to 4, with the gateway that leads a group's
// shard, or the transactions. Version 4 asks about several keys at once.
func (c *call) findCoordinator(req *kmsg.FindCoordinatorRequest) *kmsg.FindCoordinatorResponse {
	r := kmsg.NewPtrFindCoordinatorResponse()
	if req.Version < 4 {
		req.CoordinatorKeys = []string{req.CoordinatorKey}
	}
	for _, key := range req.CoordinatorKeys {
		out := kmsg.FindCoordinatorResponseCoordinator{Key: key, NodeID: -1, Port: -1}
		if g, err := c.coordinatorOf(key, req); err != nil {
			out.ErrorCode, out.ErrorMessage = c.gateway.explain(err, kerr.CoordinatorNotAvailable)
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

func (c *call) coordinatorOf(key string, req *kmsg.FindCoordinatorRequest) (g catalog.Gateway, err error) {
	const ofGroup, ofTransactions = 0, 1
	slot := shardOf(key) // a shard's slot has its number
	switch {
	case req.CoordinatorType == ofTransactions:
		slot = catalog.CoordinatorSlot
		if !c.mayOnTransactions(toDescribe, key) { // the later replies would have no message
			err = kerr.TransactionalIDAuthorizationFailed
		}
	case req.CoordinatorType != ofGroup:
		err = fmt.Errorf("%w This gateway has no share groups", kerr.UnsupportedVersion)
	case !c.mayOnGroup(toDescribe, key):
		err = kerr.GroupAuthorizationFailed
	}
	g = c.gateway.catalog.View().Owner(slot)
	if g.ID < 0 && err == nil {
		err = kerr.CoordinatorNotAvailable
	}
	return g, err
}
