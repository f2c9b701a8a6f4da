package kafka

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/btrlog/btrlog/integrations/kafka/internal/catalog"
	"github.com/btrlog/btrlog/internal/tenancy"
)

type described = kmsg.DescribeConfigsResponseResourceConfig

var errNotTopic = fmt.Errorf("%w Only topics have settings that can change this way", kerr.InvalidRequest)

// describeSettings lists all known settings with their values, and says which are defaults.
func describeSettings(s catalog.Settings) (all []described) {
	for _, name := range slices.Sorted(maps.Keys(catalog.Known)) {
		d := described{Name: name, Value: new(s.Get(name)), Source: kmsg.ConfigSourceDefaultConfig,
			ConfigType: catalog.Known[name].Type}
		if _, set := s[name]; set {
			d.Source = kmsg.ConfigSourceDynamicTopicConfig
		}
		all = append(all, d)
	}
	return all
}

// describeTopicSettings shows no higher min.insync.replicas than the topic's logs have.
func (c *call) describeTopicSettings(t *catalog.Topic) ([]described, error) {
	quorum, known := c.gateway.trueQuorum(c.ctx, t)
	if !known {
		return nil, fmt.Errorf("%w The gateway cannot read the topic's logs; try again", kerr.RequestTimedOut)
	}
	s := t.Settings
	if quorum < s.Quorum() {
		s = maps.Clone(s)
		s[catalog.MinInSync] = fmt.Sprint(quorum)
	}
	return describeSettings(s), nil
}

func (c *call) describeResource(in kmsg.DescribeConfigsRequestResource) (all []described, _ error) {
	switch in.ResourceType {
	case kmsg.ConfigResourceTypeTopic:
		t, err := c.topic(in.ResourceName, toReadSettings)
		if err != nil {
			return nil, err
		}
		return c.describeTopicSettings(t)
	case kmsg.ConfigResourceTypeGroupConfig:
		return c.describeGroupSettings(in.ResourceName)
	case kmsg.ConfigResourceTypeBroker:
		for name, value := range map[string]any{
			"broker.id":                  c.gateway.cfg.ID,
			"num.partitions":             c.gateway.cfg.Partitions,
			"auto.create.topics.enable":  !c.gateway.cfg.NoAutoCreate,
			"default.replication.factor": 1,
			"min.insync.replicas":        catalog.Known[catalog.MinInSync].Default,
			"delete.topic.enable":        true,
			"log.cleanup.policy":         catalog.Known["cleanup.policy"].Default,
			"message.max.bytes":          catalog.Known["max.message.bytes"].Default,
			"transaction.max.timeout.ms": c.gateway.cfg.MaxTransactionTimeout.Milliseconds(),
			"log.retention.ms":           catalog.Known["retention.ms"].Default,
		} {
			all = append(all,
				described{Name: name, Value: new(fmt.Sprint(value)), ReadOnly: true,
					Source: kmsg.ConfigSourceStaticBrokerConfig})
		}
		return all, nil
	}
	return nil, errNotTopic
}

// describeConfigs answers DescribeConfigs, versions 1 to 4, with all settings of a resource or the
// named ones. A topic has those in catalog.Known. Any broker has a few read-only ones, which are
// this gateway's.
func (c *call) describeConfigs(req *kmsg.DescribeConfigsRequest) *kmsg.DescribeConfigsResponse {
	r := kmsg.NewPtrDescribeConfigsResponse()
	seen := once[string]{}
	for _, in := range req.Resources {
		if !seen.first(fmt.Sprint(in.ResourceType, in.ResourceName)) {
			continue
		}
		all, err := c.describeResource(in)
		out := kmsg.DescribeConfigsResponseResource{ResourceType: in.ResourceType, ResourceName: in.ResourceName}
		out.ErrorCode, out.ErrorMessage = c.gateway.explain(err, nil)
		out.Configs = slices.DeleteFunc(all, func(d described) bool {
			return len(in.ConfigNames) > 0 && !slices.Contains(in.ConfigNames, d.Name)
		})
		r.Resources = append(r.Resources, out)
	}
	return r
}

// alter edits a topic's settings. It needs the right to trim, because settings decide what is
// deleted. An error from edit leaves all settings as they were.
func (c *call) alter(kind kmsg.ConfigResourceType, name string, dryRun bool, edit func(catalog.Settings) error) error {
	if kind != kmsg.ConfigResourceTypeTopic {
		return errNotTopic
	}
	t, err := c.topic(name, toChangeSettings)
	if err == kerr.UnknownTopicOrPartition {
		return cmp.Or(edit(catalog.Settings{}), err) // a bad setting is reported first
	}
	if err != nil {
		return err
	}
	planned := catalog.Settings(maps.Collect(maps.All(t.Settings))) // a copy that is never nil
	named := catalog.Settings{}
	if err := cmp.Or(edit(planned), edit(named)); err != nil {
		return err
	}
	cat := c.gateway.catalog
	need := catalog.Shape{Quorum: named.Quorum()} // a change of other settings resizes no log
	if err := cat.Strengthen(c.ctx, t, need, true); err != nil || dryRun {
		return err
	}
	if err := c.pay(tenancy.Rates{Opens: 1}); err != nil {
		return err
	}

	// The logs are at least as safe as the setting says, before and after each step.
	end := c.announceTopic(actionChangeTopic, t, settingsText(planned))
	err = cat.Strengthen(c.ctx, t, need, false)
	if err == nil {
		err = cat.EditStrengthened(c.ctx, t, func(t *catalog.Topic) error { return edit(t.Settings) })
	}
	if err == nil {
		err = cat.Relax(c.ctx, t, t.Settings.Quorum(), planned.Quorum())
	}
	return end(err)
}

// alterConfigs answers AlterConfigs, versions 0 to 2. It replaces all settings of a topic, so those
// that the request leaves out return to their defaults.
func (c *call) alterConfigs(req *kmsg.AlterConfigsRequest) *kmsg.AlterConfigsResponse {
	r := kmsg.NewPtrAlterConfigsResponse()
	keyOf := func(in kmsg.AlterConfigsRequestResource) resource { return resource{in.ResourceType, in.ResourceName} }
	_, repeated := distinct(req.Resources, keyOf)
	for _, in := range req.Resources {
		err := refuseRepeats(repeated[keyOf(in)], in.Configs,
			func(s kmsg.AlterConfigsRequestResourceConfig) string { return s.Name })
		if err == nil {
			err = c.alterAll(in, req.ValidateOnly)
		}
		out := kmsg.AlterConfigsResponseResource{ResourceType: in.ResourceType, ResourceName: in.ResourceName}
		out.ErrorCode, out.ErrorMessage = c.gateway.explain(err, kerr.RequestTimedOut)
		r.Resources = append(r.Resources, out)
	}
	return r
}

func (c *call) alterAll(in kmsg.AlterConfigsRequestResource, dryRun bool) error {
	return c.alter(in.ResourceType, in.ResourceName, dryRun, func(s catalog.Settings) error {
		clear(s)
		for _, setting := range in.Configs {
			if err := s.Set(setting.Name, setting.Value); err != nil {
				return err
			}
		}
		return nil
	})
}

// incrementalAlterConfigs answers IncrementalAlterConfigs, versions 0 to 1. It changes only the
// settings that the request names, and for each topic or group either all of them or none.
func (c *call) incrementalAlterConfigs(req *kmsg.IncrementalAlterConfigsRequest) *kmsg.IncrementalAlterConfigsResponse {
	r := kmsg.NewPtrIncrementalAlterConfigsResponse()
	keyOf := func(in kmsg.IncrementalAlterConfigsRequestResource) resource {
		return resource{in.ResourceType, in.ResourceName}
	}
	_, repeated := distinct(req.Resources, keyOf)
	for _, in := range req.Resources {
		err := refuseRepeats(repeated[keyOf(in)], in.Configs,
			func(s kmsg.IncrementalAlterConfigsRequestResourceConfig) string { return s.Name })
		if err == nil {
			err = c.alterSome(in, req.ValidateOnly)
		}
		out := kmsg.IncrementalAlterConfigsResponseResource{ResourceType: in.ResourceType,
			ResourceName: in.ResourceName}
		out.ErrorCode, out.ErrorMessage = c.gateway.explain(err, kerr.RequestTimedOut)
		r.Resources = append(r.Resources, out)
	}
	return r
}

func (c *call) alterSome(in kmsg.IncrementalAlterConfigsRequestResource, dryRun bool) error {
	if in.ResourceType == kmsg.ConfigResourceTypeGroupConfig {
		return c.alterGroup(in, dryRun)
	}
	return c.alter(in.ResourceType, in.ResourceName, dryRun, func(s catalog.Settings) error {
		for _, setting := range in.Configs {
			if err := alterOne(s, setting); err != nil {
				return err
			}
		}
		return nil
	})
}

// alterOne sets or deletes a setting, or adds items to a list or removes them. It may run twice
// for one request, so an added item first leaves the list.
func alterOne(s catalog.Settings, in kmsg.IncrementalAlterConfigsRequestResourceConfig) error {
	switch {
	case in.Op == kmsg.IncrementalAlterConfigOpDelete:
		delete(s, in.Name)
		return nil
	case in.Op == kmsg.IncrementalAlterConfigOpSet || in.Value == nil:
		return s.Set(in.Name, in.Value)
	case in.Op != kmsg.IncrementalAlterConfigOpAppend && in.Op != kmsg.IncrementalAlterConfigOpSubtract:
		return kerr.InvalidConfig
	case catalog.Known[in.Name].Type != kmsg.ConfigTypeList:
		return kerr.InvalidConfig
	}
	given := catalog.Items(*in.Value)
	items := slices.DeleteFunc(catalog.Items(s.Get(in.Name)), func(item string) bool {
		return slices.Contains(given, item)
	})
	if in.Op == kmsg.IncrementalAlterConfigOpAppend {
		items = append(items, given...)
	}
	return s.Set(in.Name, new(strings.Join(items, ",")))
}
