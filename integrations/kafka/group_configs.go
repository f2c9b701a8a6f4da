package kafka

import (
	"fmt"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/kafka/internal/catalog"
	"github.com/btrlog/btrlog/internal/tenancy"
)

func (c *call) groupSettings(name string, r right) (catalog.GroupSettings, error) {
	switch {
	case !c.mayOnGroup(r, name):
		return nil, kerr.GroupAuthorizationFailed
	case !isPrintable(name):
		return nil, fmt.Errorf("%w A group's name has 1 to 1024 bytes, and no control characters", kerr.InvalidRequest)
	}
	return c.gateway.catalog.View().SettingsOf(name), nil
}

func (c *call) describeGroupSettings(group string) (all []described, _ error) {
	settings, err := c.groupSettings(group, toReadSettings)
	if err != nil {
		return nil, err
	}
	for _, name := range slices.Sorted(maps.Keys(catalog.KnownOfGroups)) {
		d := described{Name: name, Value: new(fmt.Sprint(settings.Millis(name))), ConfigType: kmsg.ConfigTypeInt}
		d.Source = kmsg.ConfigSourceDefaultConfig
		if settings[name] != "" {
			d.Source = kmsg.ConfigSourceGroupConfig
		}
		all = append(all, d)
	}
	return all, nil
}

// alterGroup is like alter, for a group.
func (c *call) alterGroup(in kmsg.IncrementalAlterConfigsRequestResource, dryRun bool) error {
	settings, err := c.groupSettings(in.ResourceName, toChangeSettings)
	if err != nil {
		return err
	}
	changes := map[string]*string{}
	for _, setting := range in.Configs {
		switch setting.Op {
		case kmsg.IncrementalAlterConfigOpSet:
			changes[setting.Name] = setting.Value
		case kmsg.IncrementalAlterConfigOpDelete:
			changes[setting.Name] = nil
		default:
			return fmt.Errorf("%w No setting of a group is a list", kerr.InvalidConfig)
		}
	}
	planned, err := settings.With(changes)
	if err != nil || dryRun {
		return err
	}

	if err := c.pay(tenancy.Rates{Opens: 1}); err != nil {
		return err
	}
	detail := settingsText(catalog.Settings(planned))
	end := c.announce(btrlog.GatewayEvent{Action: actionChangeGroup, Group: in.ResourceName, Detail: detail})
	return end(c.gateway.catalog.EditGroup(c.ctx, in.ResourceName, changes))
}

// listResources answers ListConfigResources, versions 0 to 1, with all that can be asked for its
// settings. It has a group only if some were set. Version 0 means clients' metrics, which have
// none.
func (c *call) listResources(req *kmsg.ListConfigResourcesRequest) *kmsg.ListConfigResourcesResponse {
	r := kmsg.NewPtrListConfigResourcesResponse()
	slices.Sort(req.ResourceTypes)
	add := func(kind kmsg.ConfigResourceType, name string, isVisible bool) {
		if req.Version > 0 && isVisible && isChosen(req.ResourceTypes, int8(kind)) {
			r.ConfigResources = append(r.ConfigResources,
				kmsg.ListConfigResourcesResponseConfigResource{Name: name, Type: int8(kind)})
		}
	}
	v := c.gateway.catalog.View()
	for name := range v.Groups {
		add(kmsg.ConfigResourceTypeGroupConfig, name, c.mayOnGroup(toReadSettings, name))
	}
	for name := range v.Topics {
		add(kmsg.ConfigResourceTypeTopic, name, c.mayOnTopic(toReadSettings, name))
	}
	for _, g := range v.Gateways {
		add(kmsg.ConfigResourceTypeBroker, fmt.Sprint(g.ID), true)
	}
	return r
}
