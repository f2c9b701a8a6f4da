package kafka

import (
	"context"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/btrlog/btrlog/integrations/kafka/internal/catalog"
	"github.com/btrlog/btrlog/internal/tenancy"
)

const maxNewTopics = 1000

var (
	errManyTopics = fmt.Errorf("%w A request creates at most %d topics", kerr.PolicyViolation, maxNewTopics)
	errNameOrID   = fmt.Errorf("%w A topic needs either its name or its id", kerr.InvalidRequest)
	errAssignment = fmt.Errorf("%w The gateways choose the leaders", kerr.InvalidReplicaAssignment)
	errPartitions = fmt.Errorf("%w A topic has 1 to %d partitions, and can only grow", kerr.InvalidPartitions,
		catalog.MaxPartitions)
)

// offsetsTopic exists because tools expect it. It stays empty: the offsets are in the groups' logs.
const offsetsTopic = "__consumer_offsets"

func (g *gateway) reserveOffsetsTopic(ctx context.Context) {
	if g.catalog.View().Topics[offsetsTopic] != nil {
		return
	}
	err := g.session.Load().CreateTopic(ctx, &catalog.Topic{Name: offsetsTopic, Partitions: 1}, admitAll)
	if !errors.Is(err, kerr.TopicAlreadyExists) {
		g.warn("cannot create "+offsetsTopic, err)
	}
}

// create goes on if the client hangs up, so that a large topic is there when it asks again.
func (c *call) create(t *catalog.Topic, dryRun bool) error {
	if err := c.pay(tenancy.Rates{Opens: int64(t.Partitions)}); err != nil {
		return err
	}
	admit, err := c.logQuota(t.Name, t.Partitions)
	if err == nil && !dryRun {
		return c.createAudited(t, admit)
	}
	// The catalog is not asked, so the view must tell. A topic that exists needs no more room.
	if c.gateway.catalog.View().Topics[t.Name] != nil {
		return kerr.TopicAlreadyExists
	}
	return err
}

// createAudited records nothing for a topic that exists. Many programs try to create theirs at
// each start.
func (c *call) createAudited(t *catalog.Topic, admit catalog.Admit) error {
	create := func() error { return c.gateway.session.Load().CreateTopic(c.gateway.ctx, t, admit) }
	announce := func() func(error) error {
		detail := fmt.Sprintf("%d partitions, %s", t.Partitions, settingsText(t.Settings))
		return c.announceTopic(actionCreateTopic, t, detail)
	}
	if c.gateway.catalog.View().Topics[t.Name] == nil {
		end := announce()
		return end(create())
	}
	err := create()
	if err == nil { // the view has lagged
		announce()
	}
	return err
}

// plan checks the request for one topic, and returns that topic without creating it.
func (c *call) plan(in kmsg.CreateTopicsRequestTopic) (*catalog.Topic, error) {
	t := &catalog.Topic{Name: in.Topic, Partitions: in.NumPartitions, Settings: catalog.Settings{}}
	t.Replicas = max(in.ReplicationFactor, 0)
	if t.Partitions == -1 {
		t.Partitions = c.gateway.cfg.Partitions
	}
	switch err := catalog.CheckName(t.Name); {
	case !c.mayOnTopic(toCreate, t.Name):
		return nil, kerr.TopicAuthorizationFailed
	case err != nil:
		return nil, err
	case len(in.ReplicaAssignment) > 0:
		return nil, errAssignment
	case in.ReplicationFactor == 0 || in.ReplicationFactor < -1 || in.ReplicationFactor > catalog.MaxReplicas:
		return nil, errReplicas
	case t.Partitions < 1 || t.Partitions > catalog.MaxPartitions:
		return nil, errPartitions
	}
	for _, setting := range in.Configs {
		if err := t.Settings.Set(setting.Name, setting.Value); err != nil {
			return nil, err
		}
	}

	usual := catalog.ShapeOf(c.gateway.catalog.Options)
	if err := catalog.CheckQuorum(t.Settings.Quorum(), max(int(t.Replicas), usual.Copies)); err != nil {
		return nil, err
	}
	_, err := c.gateway.catalog.OptionsFor(c.limited(c.ctx, patience), t)
	return t, err
}

// createTopics answers CreateTopics, versions 2 to 7. The reply waits until all logs of a topic
// exist and the catalog has it, whatever the request's timeout is.
//
// The logs are at least as safe as the request asks. An assignment of replicas is refused.
func (c *call) createTopics(req *kmsg.CreateTopicsRequest) *kmsg.CreateTopicsResponse {
	r := kmsg.NewPtrCreateTopicsResponse()
	topics, repeated := distinct(req.Topics, func(in kmsg.CreateTopicsRequestTopic) string { return in.Topic })
	for i, in := range topics {
		out := kmsg.NewCreateTopicsResponseTopic()
		out.Topic = in.Topic
		var t *catalog.Topic
		var err error
		switch {
		case repeated[in.Topic]:
			err = errTopicTwice
		case i >= maxNewTopics:
			err = errManyTopics
		default:
			t, err = c.createTopic(in, req.ValidateOnly)
		}
		if err != nil {
			out.ErrorCode, out.ErrorMessage = c.gateway.explain(err, kerr.RequestTimedOut)
		} else {
			out.TopicID = t.ID
			out.NumPartitions = t.Partitions
			out.ReplicationFactor = max(t.Replicas, 1)
			for _, s := range describeSettings(t.Settings) {
				out.Configs = append(out.Configs,
					kmsg.CreateTopicsResponseTopicConfig{Name: s.Name, Value: s.Value, Source: int8(s.Source)})
			}
		}
		r.Topics = append(r.Topics, out)
	}
	return r
}

// createTopic reports that a topic exists in preference to a fault of the request.
func (c *call) createTopic(in kmsg.CreateTopicsRequestTopic, dryRun bool) (*catalog.Topic, error) {
	t, err := c.plan(in)
	if err == nil {
		return t, c.create(t, dryRun)
	}
	if old, _ := c.topic(in.Topic, toCreate); old != nil {
		return nil, kerr.TopicAlreadyExists
	}
	return nil, err
}

func (c *call) grow(in kmsg.CreatePartitionsRequestTopic, dryRun bool) error {
	t, err := c.topic(in.Topic, toReshape)
	switch {
	case err != nil:
		return err
	case in.Count <= t.Partitions || in.Count > catalog.MaxPartitions:
		return errPartitions
	case len(in.Assignment) > 0:
		return errAssignment
	}
	if _, err := c.gateway.catalog.OptionsFor(c.limited(c.ctx, patience), t); err != nil {
		return err
	}

	if err := c.pay(tenancy.Rates{Opens: int64(in.Count - t.Partitions)}); err != nil {
		return err
	}
	admit, err := c.logQuota(t.Name, in.Count-t.Partitions)
	if err != nil || dryRun {
		return err
	}

	end := c.announceTopic(actionChangeTopic, t, fmt.Sprint(in.Count, " partitions"))
	return end(c.gateway.session.Load().Grow(c.ctx, t, in.Count, admit))
}

// createPartitions answers CreatePartitions, versions 0 to 3. It grows each topic to the given
// number of partitions. An assignment of replicas is refused.
func (c *call) createPartitions(req *kmsg.CreatePartitionsRequest) *kmsg.CreatePartitionsResponse {
	r := kmsg.NewPtrCreatePartitionsResponse()
	topics, repeated := distinct(req.Topics, func(in kmsg.CreatePartitionsRequestTopic) string { return in.Topic })
	for _, in := range topics {
		err := errTopicTwice
		if !repeated[in.Topic] {
			err = c.grow(in, req.ValidateOnly)
		}
		code, message := c.gateway.explain(err, kerr.RequestTimedOut)
		r.Topics = append(r.Topics,
			kmsg.CreatePartitionsResponseTopic{Topic: in.Topic, ErrorCode: code, ErrorMessage: message})
	}
	return r
}

// deleteTopics answers DeleteTopics, versions 1 to 6. It removes topics from the catalog, and a
// background task deletes their logs later. Version 6 may name a topic by its id.
func (c *call) deleteTopics(req *kmsg.DeleteTopicsRequest) *kmsg.DeleteTopicsResponse {
	r := kmsg.NewPtrDeleteTopicsResponse()
	for _, name := range req.TopicNames { // before version 6
		req.Topics = append(req.Topics, kmsg.DeleteTopicsRequestTopic{Topic: &name})
	}
	// A name and an id may mean the same topic, so nothing is deleted until all are looked up.
	var found []deletion
	entries, repeated := distinct(req.Topics, referenceOf)
	for _, in := range entries {
		found = append(found, c.lookUp(in, repeated[referenceOf(in)]))
	}
	found, repeated = distinct(found, deletion.target)
	for _, d := range found {
		if t := d.topic; t != nil {
			d.Topic, d.TopicID = &t.Name, t.ID // the reply has both the name and the id
			d.err = errTopicTwice
			if !repeated[d.target()] {
				end := c.announceTopic(actionDeleteTopic, t, "logs "+t.Logs+"*")
				d.err = end(c.gateway.catalog.Delete(c.ctx, t))
			}
		}
		code, message := c.gateway.explain(d.err, kerr.RequestTimedOut)
		r.Topics = append(r.Topics,
			kmsg.DeleteTopicsResponseTopic{Topic: d.Topic, TopicID: d.TopicID, ErrorCode: code, ErrorMessage: message})
	}
	return r
}

// reference is the way in which a request names a topic.
type reference struct {
	name    string
	id      [16]byte
	isNamed bool
}

func referenceOf(in kmsg.DeleteTopicsRequestTopic) reference {
	if in.Topic == nil {
		return reference{id: in.TopicID}
	}
	return reference{*in.Topic, in.TopicID, true}
}

// deletion is one entry of DeleteTopics, with its topic or else the reason why it has none.
type deletion struct {
	kmsg.DeleteTopicsRequestTopic
	topic *catalog.Topic
	err   error
}

// target is the same for the entries that mean the same topic.
func (d deletion) target() reference {
	if d.topic != nil {
		return reference{id: d.topic.ID}
	}
	return referenceOf(d.DeleteTopicsRequestTopic)
}

func (c *call) lookUp(in kmsg.DeleteTopicsRequestTopic, isRepeated bool) deletion {
	d := deletion{DeleteTopicsRequestTopic: in}
	switch hasID := in.TopicID != [16]byte{}; {
	case hasID == (in.Topic != nil):
		d.err = errNameOrID
	case isRepeated:
		d.err = errTopicTwice
	case hasID:
		d.topic, d.err = c.topicByID(in.TopicID, toDelete)
	default:
		d.topic, d.err = c.topic(*in.Topic, toDelete)
	}
	if d.err != nil {
		d.topic = nil
	}
	return d
}
