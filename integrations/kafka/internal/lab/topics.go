package lab

import (
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// NewTopic returns a request for a topic, with settings of the form NAME=VALUE.
func NewTopic(name string, partitions int32, settings ...string) *kmsg.CreateTopicsRequest {
	t := kmsg.CreateTopicsRequestTopic{Topic: name, NumPartitions: partitions, ReplicationFactor: -1}
	for _, s := range settings {
		key, value, _ := strings.Cut(s, "=")
		t.Configs = append(t.Configs, kmsg.CreateTopicsRequestTopicConfig{Name: key, Value: &value})
	}
	return &kmsg.CreateTopicsRequest{Version: 7, TimeoutMillis: 600_000, Topics: []kmsg.CreateTopicsRequestTopic{t}}
}
