package proxy

import (
	"bytes"
	"errors"
	"io"

	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/objstore"
)

// A client that may not use the logs of Kafka's gateways still sees their metadata. If they were
// hidden, a tool that works on all logs would succeed without them. Only the labels of their marks
// are withheld, because those name the topics.

// checkGateways refuses a request for the data of a log of Kafka's gateways. The log's id is at the
// start of rest. Without an id, the request is for the packs, which hold records of all logs.
func (r *request) checkGateways(rest string) error {
	if r.id.ReachesGateways() || r.id.Tenant != "" { // their names have no tenant
		return nil
	}
	log, ok := logOf(rest)
	if !ok {
		if r.reserved.Restricts(r.id) {
			return r.id.Forbid(r.op + " " + r.path + " without the operation mirror")
		}
		return nil
	}
	name, err := r.nameOf(log)
	if errors.Is(err, meta.ErrNotFound) {
		return nil
	}
	if err != nil {
		return err
	}
	return r.reserved.CheckLog(r.ctx, r.id, name, log)
}

// checkGatewaysChange refuses a write of the metadata of a log that belongs to Kafka's gateways, or
// that would then pass for theirs.
func (r *request) checkGatewaysChange(review meta.Review) error {
	if _, _, isNamedSo := auth.GatewayStem(review.Log); isNamedSo && review.Kind == auth.GatewayMark {
		return r.reserved.RequireGateway(r.id, review.Log)
	}
	return r.reserved.CheckLog(r.ctx, r.id, review.Log, 0)
}

// seesTopics reports whether the caller may know the names of Kafka's topics.
func (r *request) seesTopics() bool { return r.id.Has(auth.Monitor) || !r.reserved.Restricts(r.id) }

// hidesTopic reports whether the request may be for a log's record that names a topic, which the
// caller must not know.
func (r *request) hidesTopic() bool {
	class, file := meta.Classify(r.path)
	name, _ := meta.RecordName(file)
	_, _, isNamedSo := auth.GatewayStem(name)
	return class == meta.LogObject && isNamedSo && !r.seesTopics()
}

// getWithoutTopic serves such a record.
func (r *request) getWithoutTopic(rng objstore.Range) (io.ReadCloser, objstore.Info, error) {
	body, info, err := meta.ReadWithoutLabel(r.ctx, r.Store.Store, r.key, auth.GatewayMark)
	if err != nil {
		return nil, objstore.Info{}, err
	}
	from, to, ok := rng.Resolve(info.Size)
	if !ok {
		return nil, objstore.Info{}, r.as(objstore.ErrInvalid, errors.New("the range is outside the object"))
	}
	return io.NopCloser(bytes.NewReader(body[from:to])), info, nil
}
