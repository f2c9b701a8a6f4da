package kafka

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/btrlog/btrlog/integrations/kafka/internal/catalog"
	"github.com/btrlog/btrlog/integrations/kafka/internal/group"
)

// consumerHeartbeat answers ConsumerGroupHeartbeat, versions 0 to 1. With this one request, a
// member of the newer protocol joins its group, gets and gives up partitions, and leaves.
func (c *call) consumerHeartbeat(req *kmsg.ConsumerGroupHeartbeatRequest) (r *kmsg.ConsumerGroupHeartbeatResponse) {
	err := c.checkBeat(req)
	if err == nil {
		code := c.onGroup(req.Group, toRead, func(s *group.Shard) { r, err = s.Beat(c.beatOf(req)) })
		err = cmp.Or(kerr.ErrorForCode(code), err)
	}
	// Several clients do not show the message of these two.
	if errors.Is(err, kerr.UnsupportedVersion) || errors.Is(err, kerr.GroupIDNotFound) {
		c.gateway.warn("refused a consumer with group.protocol=consumer", fmt.Errorf("group %q: %w", req.Group, err))
	}
	if err != nil {
		r = kmsg.NewPtrConsumerGroupHeartbeatResponse()
		r.ErrorCode, r.ErrorMessage = c.gateway.explain(err, kerr.CoordinatorNotAvailable)
	}
	return r
}

func (c *call) checkBeat(req *kmsg.ConsumerGroupHeartbeatRequest) error {
	isHidden := func(topic string) bool { return !c.mayOnTopic(toDescribe, topic) }
	switch {
	case !c.mayOnGroup(toRead, req.Group):
		return kerr.GroupAuthorizationFailed
	case slices.ContainsFunc(req.SubscribedTopicNames, isHidden):
		return kerr.TopicAuthorizationFailed
	}
	if err := group.CheckBeat(req); err != nil || c.gateway.catalog.View().Extended {
		return err
	}
	return c.gateway.catalog.Extend(c.limited(c.gateway.ctx, patience))
}

func (c *call) beatOf(req *kmsg.ConsumerGroupHeartbeatRequest) group.Beat {
	settings := c.gateway.catalog.View().SettingsOf(req.Group)
	b := group.Beat{
		Request:  req,
		Catalog:  c.groupCatalog,
		Client:   c.request.clientID,
		Host:     "/" + c.conn.from.String(),
		Session:  settings.Millis(catalog.SessionTimeout),
		Interval: settings.Millis(catalog.HeartbeatInterval),
	}
	if c.user != nil {
		b.Login = c.user.Scope() + "/" + c.user.Subject
	}
	return b
}

func (c *call) groupCatalog() (topics group.Catalog) {
	v := c.gateway.catalog.View()
	topics.Version = v.Version()
	topics.Find = func(name string) group.Topic {
		if t := v.Topics[name]; t != nil {
			return group.Topic{ID: t.ID, Partitions: t.Partitions}
		}
		return group.Topic{}
	}
	topics.Match = func(pattern *regexp.Regexp) (names []string) {
		for name := range v.Topics {
			if c.mayOnTopic(toRead, name) && pattern.MatchString(name) {
				names = append(names, name)
			}
		}
		slices.Sort(names)
		return names
	}
	return topics
}

// describeConsumers answers ConsumerGroupDescribe, versions 0 to 1.
func (c *call) describeConsumers(req *kmsg.ConsumerGroupDescribeRequest) *kmsg.ConsumerGroupDescribeResponse {
	r := kmsg.NewPtrConsumerGroupDescribeResponse()
	seen := once[string]{}
	for _, name := range req.Groups {
		if !seen.first(name) {
			continue
		}
		var d kmsg.ConsumerGroupDescribeResponseGroup
		var err error
		code := c.onGroup(name, toDescribe, func(s *group.Shard) { d, err = s.DescribeConsumers(name) })
		for i := range d.Members {
			err = cmp.Or(err, c.nameTopics(&d.Members[i].Assignment), c.nameTopics(&d.Members[i].TargetAssignment))
		}
		if err = cmp.Or(kerr.ErrorForCode(code), err); err != nil {
			d = kmsg.NewConsumerGroupDescribeResponseGroup()
			d.ErrorCode, d.ErrorMessage = c.gateway.explain(err, nil)
		} else if req.IncludeAuthorizedOperations {
			d.AuthorizedOperations = c.groupOperations(name)
		}
		d.Group = name
		r.Groups = append(r.Groups, d)
	}
	return r
}

// nameTopics drops those that were deleted, and refuses those that the user may not see.
func (c *call) nameTopics(a *kmsg.Assignment) error {
	var named []kmsg.AssignmentTopicPartition
	for _, part := range a.TopicPartitions {
		t, err := c.topicByID(part.TopicID, toDescribe)
		if err == kerr.TopicAuthorizationFailed {
			return err
		}
		if err == nil {
			part.Topic = t.Name
			named = append(named, part)
		}
	}
	a.TopicPartitions = named
	return nil
}
