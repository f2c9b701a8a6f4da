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
	"github.com/btrlog/btrlog/internal/auth"
)

type described = kmsg.DescribeConfigsResponseResourceConfig

var errNotTopic = fmt.Errorf("%w Only topics have settings that can change", kerr.InvalidRequest)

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

func (c *call) describeResource(in kmsg.DescribeConfigsRequestResource) (all []described, _ error) {
	switch in.ResourceType {
	case kmsg.ConfigResourceTypeTopic:
		t, err := c.topic(in.ResourceName, mayDescribe)
		if err != nil {
			return nil, err
		}
		return describeSettings(t.Settings), nil
	case kmsg.ConfigResourceTypeBroker:
		for name, value := range map[string]any{
			"broker.id": c.ID, "num.partitions": c.Partitions, "auto.create.topics.enable": !c.NoAutoCreate,
			"message.max.bytes": catalog.Known["max.message.bytes"].Default,
			"log.retention.ms":  catalog.Known["retention.ms"].Default,
		} {
			all = append(all,
				described{Name: name, Value: new(fmt.Sprint(value)), ReadOnly: true,
					Source: kmsg.ConfigSourceStaticBrokerConfig})
		}
		return all, nil
	}
	return nil, errNotTopic
}

func (c *call) describeConfigs(req *kmsg.DescribeConfigsRequest) *kmsg.DescribeConfigsResponse {
	r, seen := kmsg.NewPtrDescribeConfigsResponse(), once[string]{}
	for _, in := range req.Resources {
		if !seen.first(fmt.Sprint(in.ResourceType, in.ResourceName)) {
			continue
		}
		all, err := c.describeResource(in)
		out := kmsg.DescribeConfigsResponseResource{ResourceType: in.ResourceType, ResourceName: in.ResourceName}
		out.ErrorCode, out.ErrorMessage = c.explain(err, nil)
		out.Configs = slices.DeleteFunc(all, func(d described) bool {
			return len(in.ConfigNames) > 0 && !slices.Contains(in.ConfigNames, d.Name)
		})
		r.Resources = append(r.Resources, out)
	}
	return r
}

// alter needs the right to trim, because settings decide what is deleted.
func (c *call) alter(
	kind kmsg.ConfigResourceType, name string, dryRun bool, edit func(catalog.Settings) error,
) (int16, *string) {
	t, err := c.topic(name, auth.Trim)
	switch {
	case kind != kmsg.ConfigResourceTypeTopic:
		err = errNotTopic
	case err == kerr.UnknownTopicOrPartition:
		err = cmp.Or(edit(catalog.Settings{}), err)
	case err == nil && dryRun:
		err = edit(maps.Collect(maps.All(t.Settings)))
	case err == nil:
		if err = c.pay(auth.Rates{Opens: 1}); err != nil {
			break
		}
		err = c.catalog.Edit(c.ctx, t.ID, func(_ *catalog.View, t *catalog.Topic) error { return edit(t.Settings) })
	}
	return c.explain(err, kerr.RequestTimedOut)
}

func (c *call) alterConfigs(req *kmsg.AlterConfigsRequest) *kmsg.AlterConfigsResponse {
	r := kmsg.NewPtrAlterConfigsResponse()
	for _, in := range req.Resources {
		out := kmsg.AlterConfigsResponseResource{ResourceType: in.ResourceType, ResourceName: in.ResourceName}
		out.ErrorCode, out.ErrorMessage = c.alter(in.ResourceType, in.ResourceName, req.ValidateOnly,
			func(s catalog.Settings) (err error) {
				clear(s)
				for i := 0; i < len(in.Configs) && err == nil; i++ {
					err = s.Set(in.Configs[i].Name, in.Configs[i].Value)
				}
				return err
			})
		r.Resources = append(r.Resources, out)
	}
	return r
}

func (c *call) incrementalAlterConfigs(req *kmsg.IncrementalAlterConfigsRequest) *kmsg.IncrementalAlterConfigsResponse {
	r := kmsg.NewPtrIncrementalAlterConfigsResponse()
	for _, in := range req.Resources {
		out := kmsg.IncrementalAlterConfigsResponseResource{ResourceType: in.ResourceType,
			ResourceName: in.ResourceName}
		out.ErrorCode, out.ErrorMessage = c.alter(in.ResourceType, in.ResourceName, req.ValidateOnly,
			func(s catalog.Settings) (err error) {
				for i := 0; i < len(in.Configs) && err == nil; i++ {
					err = alterOne(s, in.Configs[i])
				}
				return err
			})
		r.Resources = append(r.Resources, out)
	}
	return r
}

func alterOne(s catalog.Settings, in kmsg.IncrementalAlterConfigsRequestResourceConfig) error {
	switch {
	case in.Op == kmsg.IncrementalAlterConfigOpDelete:
		delete(s, in.Name)
		return nil
	case in.Op == kmsg.IncrementalAlterConfigOpSet || in.Value == nil:
		return s.Set(in.Name, in.Value)
	case catalog.Known[in.Name].Type != kmsg.ConfigTypeList || in.Op > kmsg.IncrementalAlterConfigOpSubtract ||
		in.Op < 0:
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
