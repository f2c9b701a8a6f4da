package kafka

import (
	"errors"
	"fmt"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/btrlog/btrlog/integrations/kafka/internal/catalog"
	"github.com/btrlog/btrlog/internal/auth"
)

const maxNewTopics = 1000

var (
	errManyTopics = fmt.Errorf("%w A request creates at most %d topics", kerr.PolicyViolation, maxNewTopics)
	errAssignment = fmt.Errorf("%w The gateways choose the leaders", kerr.InvalidReplicaAssignment)
	errPartitions = fmt.Errorf("%w A topic has 1 to %d partitions, and can only grow", kerr.InvalidPartitions,
		catalog.MaxPartitions)
)

// offsetsTopic exists because tools expect it. It stays empty: the offsets are in the groups' logs.
const offsetsTopic = "__consumer_offsets"

func (g *gateway) reserveOffsetsTopic() {
	if g.catalog.View().Topics[offsetsTopic] == nil {
		err := g.session.Load().CreateTopic(g.ctx, &catalog.Topic{Name: offsetsTopic, Partitions: 1}, admitAll)
		if !errors.Is(err, kerr.TopicAlreadyExists) {
			g.warn("cannot create "+offsetsTopic, err)
		}
	}
}

func admitAll(*catalog.View, int32) error { return nil }

// logQuota counts a tenant's partitions and its other logs against its limit for logs.
func (c *call) logQuota(topic string, more int32) (catalog.Admit, error) {
	limit, tenant, others := c.guard.MaxLogs(topic), auth.TenantOf(topic)+".", int64(0)
	if limit == 0 {
		return admitAll, nil
	}
	for _, err := range c.client.Logs(c.ctx, tenant) {
		if err != nil {
			return nil, err
		}
		others++
	}
	admit := func(v *catalog.View, more int32) error {
		logs := others + int64(more)
		for name, t := range v.Topics {
			if strings.HasPrefix(name, tenant) {
				logs += int64(t.Partitions)
			}
		}
		if logs > limit {
			return fmt.Errorf("%w The tenant may have %d partitions and logs", kerr.PolicyViolation, limit)
		}
		return nil
	}
	return admit, admit(c.catalog.View(), more)
}

// create goes on if the client hangs up, so that a large topic is there when it asks again.
func (c *call) create(t *catalog.Topic, dryRun bool) error {
	if err := c.pay(auth.Rates{Opens: int64(t.Partitions)}); err != nil {
		return err
	}
	admit, err := c.logQuota(t.Name, t.Partitions)
	if (err != nil || dryRun) && c.catalog.View().Topics[t.Name] != nil {
		return kerr.TopicAlreadyExists
	} else if err != nil || dryRun {
		return err
	}
	return c.session.Load().CreateTopic(c.gateway.ctx, t, admit)
}

func (c *call) plan(in kmsg.CreateTopicsRequestTopic) (*catalog.Topic, error) {
	t := &catalog.Topic{Name: in.Topic, Partitions: in.NumPartitions, Settings: catalog.Settings{}}
	if t.Partitions == -1 {
		t.Partitions = c.Partitions
	}
	switch err := catalog.CheckName(t.Name); {
	case !c.user.May(auth.Create, t.Name):
		return nil, kerr.TopicAuthorizationFailed
	case err != nil:
		return nil, err
	case len(in.ReplicaAssignment) > 0:
		return nil, errAssignment
	case in.ReplicationFactor == 0 || in.ReplicationFactor < -1:
		return nil, kerr.InvalidReplicationFactor
	case t.Partitions < 1 || t.Partitions > catalog.MaxPartitions:
		return nil, errPartitions
	}
	for _, setting := range in.Configs {
		if err := t.Settings.Set(setting.Name, setting.Value); err != nil {
			return nil, err
		}
	}
	return t, nil
}

func (c *call) createTopics(req *kmsg.CreateTopicsRequest) *kmsg.CreateTopicsResponse {
	r := kmsg.NewPtrCreateTopicsResponse()
	for _, in := range req.Topics {
		out := kmsg.NewCreateTopicsResponseTopic()
		t, err := c.plan(in)
		if out.Topic = in.Topic; len(r.Topics) >= maxNewTopics {
			err = errManyTopics
		} else if err == nil {
			err = c.create(t, req.ValidateOnly)
		} else if old, _ := c.topic(in.Topic, auth.Create); old != nil {
			err = kerr.TopicAlreadyExists
		}
		if out.ErrorCode, out.ErrorMessage = c.explain(err, kerr.RequestTimedOut); err == nil {
			out.TopicID, out.NumPartitions, out.ReplicationFactor = t.ID, t.Partitions, 1
			for _, s := range describeSettings(t.Settings) {
				out.Configs = append(out.Configs,
					kmsg.CreateTopicsResponseTopicConfig{Name: s.Name, Value: s.Value, Source: int8(s.Source)})
			}
		}
		r.Topics = append(r.Topics, out)
	}
	return r
}

func (c *call) grow(in kmsg.CreatePartitionsRequestTopic, dryRun bool) error {
	t, err := c.topic(in.Topic, auth.Create)
	switch {
	case err != nil:
		return err
	case in.Count <= t.Partitions || in.Count > catalog.MaxPartitions:
		return errPartitions
	case len(in.Assignment) > 0:
		return errAssignment
	}
	if err := c.pay(auth.Rates{Opens: int64(in.Count - t.Partitions)}); err != nil {
		return err
	}
	admit, err := c.logQuota(t.Name, in.Count-t.Partitions)
	if err != nil || dryRun {
		return err
	}
	return c.catalog.Grow(c.ctx, t, in.Count, admit)
}

func (c *call) createPartitions(req *kmsg.CreatePartitionsRequest) *kmsg.CreatePartitionsResponse {
	r := kmsg.NewPtrCreatePartitionsResponse()
	for _, in := range req.Topics {
		code, message := c.explain(c.grow(in, req.ValidateOnly), kerr.RequestTimedOut)
		r.Topics = append(r.Topics,
			kmsg.CreatePartitionsResponseTopic{Topic: in.Topic, ErrorCode: code, ErrorMessage: message})
	}
	return r
}

func (c *call) deleteTopics(req *kmsg.DeleteTopicsRequest) *kmsg.DeleteTopicsResponse {
	r := kmsg.NewPtrDeleteTopicsResponse()
	for _, name := range req.TopicNames {
		req.Topics = append(req.Topics, kmsg.DeleteTopicsRequestTopic{Topic: &name})
	}
	for _, in := range req.Topics {
		t, err := c.topicByID(in.TopicID, auth.Delete)
		if in.Topic != nil {
			t, err = c.topic(*in.Topic, auth.Delete)
		}
		if err == nil {
			in.Topic, in.TopicID, err = &t.Name, t.ID, c.catalog.Delete(c.ctx, t)
		}
		code, message := c.explain(err, kerr.RequestTimedOut)
		r.Topics = append(r.Topics,
			kmsg.DeleteTopicsResponseTopic{Topic: in.Topic, TopicID: in.TopicID, ErrorCode: code,
				ErrorMessage: message})
	}
	return r
}
