package kafka

import (
	"errors"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// api is one kind of request, and its handler.
type api struct {
	min, max int16 // the versions
	// begin runs in the reading goroutine, as soon as the request is read. Its result runs in the
	// replying goroutine, after the replies to all earlier requests.
	begin       func(*call) (finish func() kmsg.Response)
	beforeLogin bool
}

// pipelined returns an API whose handler divides its work between the two goroutines itself.
func pipelined[Q kmsg.Request](least, most int16, handle func(*call, Q) func() kmsg.Response) api {
	begin := func(c *call) func() kmsg.Response {
		return handle(c, c.request.body.(Q))
	}
	return api{min: least, max: most, begin: begin}
}

// inTurn returns an API that does all its work after the earlier replies.
func inTurn[Q kmsg.Request, R kmsg.Response](least, most int16, handle func(*call, Q) R) api {
	begin := func(c *call) func() kmsg.Response {
		return func() kmsg.Response { return handle(c, c.request.body.(Q)) }
	}
	return api{min: least, max: most, begin: begin}
}

// greeting returns an API that needs no login. It does all its work in the reading goroutine, which
// owns the login, and needs it for the next request.
func greeting[Q kmsg.Request, R kmsg.Response](least, most int16, handle func(*call, Q) R) api {
	begin := func(c *call) func() kmsg.Response {
		response := handle(c, c.request.body.(Q))
		return func() kmsg.Response { return response }
	}
	return api{min: least, max: most, begin: begin, beforeLogin: true}
}

// advice is like inTurn, for an API that answers from the catalog. A gateway that is cut off or
// replaced hangs up instead, because its outdated advice would keep a client from the others.
func advice[Q kmsg.Request, R kmsg.Response](least, most int16, handle func(*call, Q) R) api {
	return inTurn(least, most, func(c *call, req Q) kmsg.Response {
		if c.gateway.session.Load().Renew(c.ctx) != nil {
			c.hangUp = true
			c.conn.isTurnedAway.Store(true)
			return nil
		}
		return handle(c, req)
	})
}

// apis has all requests that the gateway answers. It is set in init, because apiVersions both is in
// it and reads it.
var apis map[kmsg.Key]api

func init() {
	apis = map[kmsg.Key]api{
		// librdkafka compresses only if Produce begins at version 0, and logs in only if
		// SASLHandshake does. Those versions are refused.
		kmsg.Produce:                 pipelined(0, 12, (*call).produce),
		kmsg.SASLHandshake:           greeting(0, 1, (*call).saslHandshake),
		kmsg.SASLAuthenticate:        greeting(0, 2, (*call).saslAuthenticate),
		kmsg.ApiVersions:             greeting(0, 4, (*call).apiVersions),
		kmsg.InitProducerID:          inTurn(0, 5, (*call).initProducerID),
		kmsg.Fetch:                   inTurn(4, 13, (*call).fetch),
		kmsg.ListOffsets:             inTurn(1, 7, (*call).listOffsets),
		kmsg.OffsetForLeaderEpoch:    inTurn(2, 4, (*call).offsetForLeaderEpoch),
		kmsg.DeleteRecords:           inTurn(0, 2, (*call).deleteRecords),
		kmsg.Metadata:                advice(0, 12, (*call).metadata),
		kmsg.DescribeCluster:         advice(0, 2, (*call).describeCluster),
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
		kmsg.OffsetCommit:            inTurn(2, 9, (*call).offsetCommit),
		kmsg.OffsetFetch:             inTurn(1, 9, (*call).offsetFetch),
		kmsg.OffsetDelete:            inTurn(0, 0, (*call).offsetDelete),
		kmsg.ConsumerGroupHeartbeat:  inTurn(0, 1, (*call).consumerHeartbeat),
		kmsg.ConsumerGroupDescribe:   inTurn(0, 1, (*call).describeConsumers),
		kmsg.ListConfigResources:     advice(0, 1, (*call).listResources),

		kmsg.AddPartitionsToTxn:   inTurn(0, 3, (*call).addPartitions),
		kmsg.AddOffsetsToTxn:      inTurn(0, 4, (*call).addOffsets),
		kmsg.TxnOffsetCommit:      inTurn(0, 5, (*call).commitPending),
		kmsg.EndTxn:               inTurn(0, 5, (*call).endTransaction),
		kmsg.ListTransactions:     advice(0, 2, (*call).listTransactions),
		kmsg.DescribeTransactions: inTurn(0, 0, (*call).describeTransactions),
		kmsg.DescribeProducers:    inTurn(0, 0, (*call).describeProducers),
		kmsg.WriteTxnMarkers:      inTurn(0, 2, (*call).writeMarkers),
		kmsg.Envelope:             inTurn(0, 0, (*call).envelope),

		kmsg.DescribeLogDirs:              inTurn(0, 4, (*call).describeLogDirs),
		kmsg.AlterPartitionAssignments:    inTurn(0, 1, (*call).alterAssignments),
		kmsg.ListPartitionReassignments:   advice(0, 0, (*call).listReassignments),
		kmsg.ElectLeaders:                 advice(0, 2, (*call).electLeaders),
		kmsg.DescribeACLs:                 advice(0, 3, (*call).describeACLs),
		kmsg.CreateACLs:                   inTurn(0, 3, (*call).createACLs),
		kmsg.DeleteACLs:                   inTurn(0, 3, (*call).deleteACLs),
		kmsg.DescribeClientQuotas:         inTurn(0, 1, (*call).describeQuotas),
		kmsg.DescribeUserSCRAMCredentials: advice(0, 0, (*call).describeUsers),
		kmsg.AlterUserSCRAMCredentials:    inTurn(0, 0, (*call).alterUsers),
	}
}

// features tell clients that they may use KIP-890 and KIP-848.
var features = map[string]int16{"transaction.version": 2, "group.version": 1}

// apiVersions answers ApiVersions, versions 0 to 4, with the table apis.
//
// A client begins with the newest version that it has. If that is too new, it gets an error and
// only the versions of ApiVersions itself, and asks again.
func (c *call) apiVersions(req *kmsg.ApiVersionsRequest) *kmsg.ApiVersionsResponse {
	// Its bindings give their own names, and mostly add the library's to their version.
	software := req.ClientSoftwareName + req.ClientSoftwareVersion
	c.conn.isLibrdkafka.Store(strings.Contains(software, "rdkafka") || strings.HasPrefix(software, "confluent-kafka"))

	r := kmsg.NewPtrApiVersionsResponse()
	keys := slices.DeleteFunc(slices.Sorted(maps.Keys(apis)), func(key kmsg.Key) bool { return key == kmsg.Envelope })
	if c.request.tooNew {
		r.ErrorCode = kerr.UnsupportedVersion.Code
		keys = []kmsg.Key{kmsg.ApiVersions}
	}
	for _, key := range keys {
		r.ApiKeys = append(r.ApiKeys, kmsg.ApiVersionsResponseApiKey{
			ApiKey:     key.Int16(),
			MinVersion: apis[key].min,
			MaxVersion: apis[key].max,
		})
	}

	r.FinalizedFeaturesEpoch = 1
	for _, name := range slices.Sorted(maps.Keys(features)) {
		level := features[name]
		r.SupportedFeatures = append(r.SupportedFeatures,
			kmsg.ApiVersionsResponseSupportedFeature{Name: name, MinVersion: 1, MaxVersion: level})
		r.FinalizedFeatures = append(r.FinalizedFeatures,
			kmsg.ApiVersionsResponseFinalizedFeature{Name: name, MinVersionLevel: level, MaxVersionLevel: level})
	}
	return r
}

// explain returns the code and the message with which a reply reports an error.
//
// The gateway's own refusals are Kafka's errors from kerr. Some are wrapped as "%w A sentence", and
// that sentence is the message. Any other error comes from BtrLog, and gets the code of otherwise.
// It is logged instead of sent, because it names the cluster's nodes and store. A caller that has
// only refusals passes nil for otherwise.
func (g *gateway) explain(err error, otherwise *kerr.Error) (code int16, message *string) {
	if err == nil {
		return 0, nil
	}
	refusal, ours := errors.AsType[*kerr.Error](err)
	if !ours {
		g.counters.failures.Add(1)
		g.warn("a request has failed with "+otherwise.Message, err)
		return otherwise.Code, new("The gateway's log has the cause.")
	}
	if err == refusal {
		return refusal.Code, nil
	}
	return refusal.Code, new(strings.TrimPrefix(err.Error(), refusal.Error()+" "))
}
