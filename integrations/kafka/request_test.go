package kafka

import (
	"errors"
	"reflect"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/btrlog/btrlog/internal/testkit/cluster"
)

func FuzzRequest(f *testing.F) {
	for key, a := range apis {
		for _, version := range []int16{a.min, a.max} {
			req := key.Request()
			req.SetVersion(version)
			if key == kmsg.Produce {
				req.(*kmsg.ProduceRequest).Topics = []kmsg.ProduceRequestTopic{
					{Partitions: make([]kmsg.ProduceRequestTopicPartition, 2)}}
			}
			f.Add(kmsg.NewRequestFormatter().AppendRequest(nil, req, 1)[4:])
		}
	}
	f.Fuzz(func(t *testing.T, frame []byte) {
		r, err := parse(frame, new(sync.Mutex))
		if err != nil {
			if !errors.Is(err, errRefused) {
				t.Fatalf("got the error %v, want a refusal", err)
			}
			return
		}
		if count(reflect.ValueOf(r.body).Elem()) > maxItems {
			t.Fatalf("a %T with more than %d items was accepted", r.body, maxItems)
		}
	})
}

func TestOnlyLoopbackWithoutCredentials(t *testing.T) {
	client := cluster.New(t, "n1").Client()
	for _, cfg := range []Config{{Listen: ":0"}, {Listen: "0.0.0.0:0"}, {Listen: "127.0.0.1:0", Metrics: "[::]:0"}} {
		if err := Run(t.Context(), client, cfg); !errors.Is(err, ErrExposed) {
			t.Errorf("listening at %q, with metrics at %q: got %v, want ErrExposed", cfg.Listen, cfg.Metrics, err)
		}
	}
}
