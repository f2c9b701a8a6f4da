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

// member hangs up if this gateway is cut off or replaced. Its advice would keep a client from the
// others.
func (c *call) member() bool {
	c.hangUp = c.session.Load().Renew(c.ctx) != nil
	return !c.hangUp
}

// advice returns an API that only a member answers.
func advice[Q kmsg.Request, R kmsg.Response](least, most int16, handle func(*call, Q) R) api {
	return inTurn(least, most, func(c *call, req Q) kmsg.Response {
		if !c.member() {
			return nil
		}
		return handle(c, req)
	})
}

func (c *call) metadata(req *kmsg.MetadataRequest) *kmsg.MetadataResponse {
	r, v := kmsg.NewPtrMetadataResponse(), c.catalog.View()
	// Any gateway can change the catalog. Naming one saves takeovers of its log.
	r.ClusterID, r.ControllerID = new(c.catalog.ID()), v.Owner(0).ID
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
			out.Topic, out.TopicID = in.Topic, in.TopicID
			out.ErrorCode, _ = c.explain(err, kerr.LeaderNotAvailable)
			r.Topics = append(r.Topics, out)
		} else if seen.first(t.ID) {
			r.Topics = append(r.Topics, describeTopic(v, t))
		}
	}
	return r
}

func (c *call) findOrCreate(name string, create bool) (*catalog.Topic, error) {
	t, err := c.topic(name, mayDescribe)
	if !errors.Is(err, kerr.UnknownTopicOrPartition) {
		return t, err
	}
	if err := catalog.CheckName(name); err != nil {
		return nil, err
	}
	if create && !c.NoAutoCreate && c.user.May(auth.Create, name) {
		err := c.create(&catalog.Topic{Name: name, Partitions: c.Partitions}, false)
		if err != nil && !errors.Is(err, kerr.TopicAlreadyExists) && !errors.Is(err, kerr.NotController) {
			return nil, err
		}
	}
	return c.topic(name, mayDescribe)
}

// describeTopic shows each leader as the only replica. The copies are on the log nodes.
func describeTopic(v *catalog.View, t *catalog.Topic) kmsg.MetadataResponseTopic {
	out := kmsg.NewMetadataResponseTopic()
	out.Topic, out.TopicID, out.IsInternal = &t.Name, t.ID, t.Name == offsetsTopic
	for i := range t.Partitions {
		p := kmsg.MetadataResponseTopicPartition{Partition: i, Leader: v.Owner(t.Slot(i)).ID,
			LeaderEpoch: v.Terms[t.Slot(i)]}
		if p.Leader < 0 {
			p.ErrorCode = kerr.LeaderNotAvailable.Code
		} else {
			p.Replicas, p.ISR = []int32{p.Leader}, []int32{p.Leader}
		}
		out.Partitions = append(out.Partitions, p)
	}
	return out
}

func (c *call) describeCluster(*kmsg.DescribeClusterRequest) *kmsg.DescribeClusterResponse {
	r, v := kmsg.NewPtrDescribeClusterResponse(), c.catalog.View()
	r.ClusterID, r.ControllerID = c.catalog.ID(), v.Owner(0).ID
	for _, g := range v.Gateways {
		r.Brokers = append(r.Brokers, kmsg.DescribeClusterResponseBroker{NodeID: g.ID, Host: g.Host, Port: g.Port})
	}
	return r
}

func (c *call) findCoordinator(req *kmsg.FindCoordinatorRequest) *kmsg.FindCoordinatorResponse {
	r := kmsg.NewPtrFindCoordinatorResponse()
	if req.Version < 4 {
		req.CoordinatorKeys = []string{req.CoordinatorKey}
	}
	for _, key := range req.CoordinatorKeys {
		var err error
		r.NodeID, r.Host, r.Port = -1, "", -1
		switch g := c.catalog.View().Owner(shardOf(key)); {
		case req.CoordinatorType != 0 && req.Version < 3: // librdkafka repeats this after any other code
			err = noTransactions(kerr.TransactionalIDAuthorizationFailed)
		case req.CoordinatorType != 0:
			err = errNoTransactions
		case !c.user.May(mayDescribe, key):
			err = kerr.GroupAuthorizationFailed
		case g.ID < 0:
			err = kerr.CoordinatorNotAvailable
		default:
			r.NodeID, r.Host, r.Port = g.ID, g.Host, g.Port
		}
		r.ErrorCode, r.ErrorMessage = c.explain(err, nil)
		r.Coordinators = append(r.Coordinators,
			kmsg.FindCoordinatorResponseCoordinator{Key: key, NodeID: r.NodeID, Host: r.Host, Port: r.Port,
				ErrorCode: r.ErrorCode, ErrorMessage: r.ErrorMessage})
	}
	return r
}
