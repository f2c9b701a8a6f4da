package kafka

import (
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// A request that names one thing twice may say two different things about it. Kafka then changes
// nothing about that thing, and goes on with the rest of the request.

var (
	errTopicTwice    = fmt.Errorf("%w The request names the topic more than once", kerr.InvalidRequest)
	errResourceTwice = fmt.Errorf("%w The request names the resource more than once", kerr.InvalidRequest)
	errSettingTwice  = fmt.Errorf("%w The request names a setting more than once", kerr.InvalidRequest)
)

// distinct returns the first item with each key, and says which keys several items have.
func distinct[T any, K comparable](items []T, keyOf func(T) K) (firsts []T, repeated map[K]bool) {
	repeated = make(map[K]bool, len(items))
	for _, item := range items {
		key := keyOf(item)
		_, seen := repeated[key]
		repeated[key] = seen
		if !seen {
			firsts = append(firsts, item)
		}
	}
	return firsts, repeated
}

// resource is what has settings.
type resource struct {
	kind kmsg.ConfigResourceType
	name string
}

// refuseRepeats checks one resource of a request that changes settings.
func refuseRepeats[T any](isRepeated bool, settings []T, nameOf func(T) string) error {
	if isRepeated {
		return errResourceTwice
	}
	if firsts, _ := distinct(settings, nameOf); len(firsts) < len(settings) {
		return errSettingTwice
	}
	return nil
}
