package kafka

import (
	"errors"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

type api struct {
	min, max int16
	// begin runs as soon as the request is read. Its result runs after the replies to all earlier
	// ones.
	begin       func(*call) func() kmsg.Response
	beforeLogin bool
}

// inTurn returns an API that does all its work after the earlier replies.
func inTurn[Q kmsg.Request, R kmsg.Response](least, most int16, handle func(*call, Q) R) api {
	return api{least, most, func(c *call) func() kmsg.Response {
		return func() kmsg.Response { return handle(c, c.body.(Q)) }
	}, false}
}

// greeting returns an API that needs no login, and runs in the reading goroutine.
func greeting[Q kmsg.Request, R kmsg.Response](least, most int16, handle func(*call, Q) R) api {
	return api{least, most, func(c *call) func() kmsg.Response {
		response := handle(c, c.body.(Q))
		return func() kmsg.Response { return response }
	}, true}
}

var apis map[kmsg.Key]api

func init() {
	apis = map[kmsg.Key]api{
		// librdkafka compresses only if Produce begins at version 0, and logs in only if
		// SASLHandshake does. Those versions are refused.
		kmsg.Produce:                 {0, 11, (*call).produce, false},
		kmsg.SASLHandshake:           greeting(0, 1, (*call).saslHandshake),
		kmsg.SASLAuthenticate:        greeting(0, 2, (*call).saslAuthenticate),
		kmsg.ApiVersions:             greeting(0, 4, (*call).apiVersions),
		kmsg.InitProducerID:          inTurn(0, 5, (*call).initProducerID),
		kmsg.Fetch:                   inTurn(4, 13, (*call).fetch),
		kmsg.ListOffsets:             inTurn(1, 7, (*call).listOffsets),
		kmsg.OffsetForLeaderEpoch:    inTurn(2, 4, (*call).offsetForLeaderEpoch),
		kmsg.DeleteRecords:           inTurn(0, 2, (*call).deleteRecords),
		kmsg.Metadata:                advice(0, 12, (*call).metadata),
		kmsg.DescribeCluster:         advice(0, 0, (*call).describeCluster),
		kmsg.CreateTopics:            inTurn(2, 7, (*call).createTopics),
		kmsg.CreatePartitions:        inTurn(0, 3, (*call).createPartitions),
		kmsg.DeleteTopics:            inTurn(1, 6, (*call).deleteTopics),
		kmsg.DescribeConfigs:         advice(1, 4, (*call).describeConfigs),
		kmsg.AlterConfigs:            inTurn(0, 2, (*call).alterConfigs),
		kmsg.IncrementalAlterConfigs: inTurn(0, 1, (*call).incrementalAlterConfigs),
		kmsg.FindCoordinator:         advice(0, 4, (*call).findCoordinator),
		kmsg.JoinGroup:               inTurn(0, 9, (*call).joinGroup),
		kmsg.SyncGroup:               inTurn(0, 5, (*call).syncGroup),
		kmsg.Heartbeat:               inTurn(0, 4, (*call).heartbeat),
		kmsg.LeaveGroup:              inTurn(0, 5, (*call).leaveGroup),
		kmsg.DescribeGroups:          inTurn(0, 5, (*call).describeGroups),
		kmsg.ListGroups:              inTurn(0, 5, (*call).listGroups),
		kmsg.DeleteGroups:            inTurn(0, 2, (*call).deleteGroups),
		kmsg.OffsetCommit:            inTurn(2, 8, (*call).offsetCommit),
		kmsg.OffsetFetch:             inTurn(1, 7, (*call).offsetFetch),
		kmsg.OffsetDelete:            inTurn(0, 0, (*call).offsetDelete),
	}
}

func (c *call) apiVersions(*kmsg.ApiVersionsRequest) *kmsg.ApiVersionsResponse {
	r := kmsg.NewPtrApiVersionsResponse()
	for _, key := range slices.Sorted(maps.Keys(apis)) {
		if !c.tooNew || key == kmsg.ApiVersions {
			r.ApiKeys = append(r.ApiKeys,
				kmsg.ApiVersionsResponseApiKey{ApiKey: key.Int16(), MinVersion: apis[key].min,
					MaxVersion: apis[key].max})
		}
	}
	if c.tooNew {
		r.ErrorCode = kerr.UnsupportedVersion.Code
	}
	return r
}

// explain returns the code and the message for an error. One from BtrLog gets the given code, and
// is logged instead of sent, because it names the cluster's nodes and store.
func (g *gateway) explain(err error, otherwise *kerr.Error) (int16, *string) {
	e, ours := errors.AsType[*kerr.Error](err)
	switch {
	case err == nil:
		return 0, nil
	case !ours:
		g.counters.failures.Add(1)
		g.warn("a request has failed with "+otherwise.Message, err)
		return otherwise.Code, new("The gateway's log has the cause.")
	case err == e:
		return e.Code, nil
	}
	return e.Code, new(strings.TrimPrefix(err.Error(), e.Error()+" "))
}
