package test

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/btrlog/btrlog/integrations/kafka/internal/lab"
)

func TestATopicThatIsNamedTwiceStaysAsItIs(t *testing.T) {
	l := startLocal(t)
	create := lab.NewTopic("t", 1)
	create.Topics = append(create.Topics, lab.NewTopic("other", 1).Topics[0], lab.NewTopic("t", 8).Topics[0])
	created := l.ask(create).(*kmsg.CreateTopicsResponse).Topics
	code(t, "creating a topic twice", created[0].ErrorCode, kerr.InvalidRequest)
	code(t, "creating another beside it", created[1].ErrorCode, nil)
	equal(t, "the replies", len(created), 2)
	l.create("t", 1)

	grown := l.ask(&kmsg.CreatePartitionsRequest{TimeoutMillis: 600_000,
		Topics: []kmsg.CreatePartitionsRequestTopic{{Topic: "t", Count: 2}, {Topic: "t", Count: 3}},
	}).(*kmsg.CreatePartitionsResponse).Topics
	code(t, "growing it twice", grown[0].ErrorCode, kerr.InvalidRequest)
	equal(t, "the replies", len(grown), 1)

	byName := kmsg.DeleteTopicsRequestTopic{Topic: new("t")}
	byID := kmsg.DeleteTopicsRequestTopic{TopicID: l.describe("t").TopicID}
	for what, topics := range map[string][]kmsg.DeleteTopicsRequestTopic{
		"twice by its name":     {byName, byName},
		"twice by its id":       {byID, byID},
		"once in each way":      {byID, byName},
		"in both ways at once":  {{Topic: byName.Topic, TopicID: byID.TopicID}},
		"in neither of the two": {{}},
	} {
		req := &kmsg.DeleteTopicsRequest{Version: 6, Topics: topics}
		deleted := l.ask(req).(*kmsg.DeleteTopicsResponse).Topics
		code(t, "deleting it "+what, deleted[0].ErrorCode, kerr.InvalidRequest)
		equal(t, "the replies", len(deleted), 1)
	}
	old := &kmsg.DeleteTopicsRequest{Version: 5, TopicNames: []string{"t", "t"}}
	code(t, "deleting it twice", l.ask(old).(*kmsg.DeleteTopicsResponse).Topics[0].ErrorCode, kerr.InvalidRequest)
	equal(t, "its partitions", len(l.describe("t").Partitions), 1)
}

func TestSettingsThatAreNamedTwiceStayAsTheyAre(t *testing.T) {
	l := startLocal(t)
	l.create("t", 1, "retention.ms=-1")
	first, second := alter("t", "retention.ms", "1000").Resources[0], alter("t", "retention.ms", "2000").Resources[0]
	both := first
	both.Configs = append(both.Configs, second.Configs...)
	for what, resources := range map[string][]kmsg.IncrementalAlterConfigsRequestResource{
		"a topic": {first, second}, "a setting": {both},
	} {
		some, all := &kmsg.IncrementalAlterConfigsRequest{Resources: resources}, &kmsg.AlterConfigsRequest{}
		for _, r := range resources {
			whole := kmsg.AlterConfigsRequestResource{ResourceType: r.ResourceType, ResourceName: r.ResourceName}
			for _, s := range r.Configs {
				whole.Configs = append(whole.Configs,
					kmsg.AlterConfigsRequestResourceConfig{Name: s.Name, Value: s.Value})
			}
			all.Resources = append(all.Resources, whole)
		}
		changed := l.ask(some).(*kmsg.IncrementalAlterConfigsResponse).Resources
		replaced := l.ask(all).(*kmsg.AlterConfigsResponse).Resources
		for i := range resources {
			code(t, "changing "+what+" twice", changed[i].ErrorCode, kerr.InvalidRequest)
			code(t, "replacing "+what+" twice", replaced[i].ErrorCode, kerr.InvalidRequest)
		}
	}
	described := l.ask(settings("t", "retention.ms")).(*kmsg.DescribeConfigsResponse)
	equal(t, "the retention", *described.Resources[0].Configs[0].Value, "-1")
}
