package node

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/auth/audit"
	"github.com/btrlog/btrlog/internal/auth/seal"
	"github.com/btrlog/btrlog/internal/node/reserved"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/objstore/httpstore"
)

// A grant covers logs by name, but a request names its log by id. The shard stores each log's name,
// so it can authorize a request without the object store, even after a restart. That name is
// trustworthy, because the shard takes it only from a request that has been checked against the
// log's metadata.
//
// If the shard does not know a log, a request for that log normally finds nothing and changes
// nothing. The exception is a request that waits in the gate. The gate reads the log's metadata,
// and the request is then checked again.

// caller is an authenticated sender. A nil *caller is anonymous and may do anything.
type caller struct {
	node *Node
	*proof
	client  uint64   // see wire.ClientHeader
	from    string   // the address of its TLS connection
	account *account // nil without a tenant
	// channels has the session's keys for each shard. It is nil for an HTTP request.
	channels []seal.Channels
}

// lapsed returns an error if the caller's credential has expired or was revoked since its check.
func (by *caller) lapsed() error {
	if by == nil {
		return nil
	}
	return by.node.security.policy.Load().Admits(by.identity, time.Now())
}

// needs maps each kind of message to a set of operations. The sender's grant must include at least
// one of them. The table does not compile if an entry is missing.
var needs [protocol.KindEnd]auth.Ops = [...]auth.Ops{
	0,
	auth.Append | auth.Delete, 0, // Open: a deletion fences the writer first
	auth.Append, 0, // Append
	auth.Append, 0, // Fetch
	auth.Append,  // Activate
	auth.Append,  // Watermark
	auth.Read, 0, // Read
	auth.Delete, // Drop
}

// claimedName returns the name that a request would give to its log.
func claimedName(m protocol.Request) (name string, claims bool) {
	const _ = protocol.KindDrop + 1 - protocol.KindEnd // a new Kind must be considered here
	switch m := m.(type) {
	case *protocol.Open:
		return m.Name, true
	case *protocol.Activate:
		return m.Settings.Name, true
	}
	return "", false
}

// authorize reports whether a request may reach the shard, and refuses it otherwise. The argument
// recorded is the log's name according to its metadata, or empty if the metadata was not read.
func (t *thread) authorize(m protocol.Request, from origin, recorded string) bool {
	by := from.by
	if by == nil {
		return true
	}
	name, known := t.core.Machine().Name(m.LogID())
	claimed, claims := claimedName(m)
	anyName := by.identity.CoversAll() && !t.node.security.reserved.Restricts(by.identity)
	isClaimed := false // the gate will check the name
	switch {
	case recorded != "":
		name, known = recorded, true
	case name != "":
	case claims && (!known || anyName || t.core.Machine().NeedsLookup(m)):
		name, known, isClaimed = claimed, true, true
	case known && !anyName:
		// The disk has lost the log's name, so the request cannot be checked and may be legitimate.
		// The repair will restore the name.
		t.refuse(m, from, protocol.Verdict{Status: protocol.StatusUnavailable})
		return false
	}
	reason := auth.Forbidden
	granted := by.identity.Has(needs[m.MessageKind()]) && (!known || by.identity.Covers(name)) &&
		!t.exceedsNode(m, by) && (!claims || claimed == name && name != "")
	var refusal error
	if granted && !isClaimed {
		refusal = t.node.security.reserved.TryLog(by.identity, name, m.LogID())
	}
	if errors.Is(refusal, reserved.ErrPending) {
		t.refuse(m, from, protocol.Verdict{Status: protocol.StatusUnavailable})
		return false
	}
	if granted && refusal == nil {
		if t.core.Machine().Bind(m, by.client) {
			return true
		}
		reason = auth.OtherWriter
	}
	t.node.security.denied[reason].Add(1)
	// A packet gets no reply. Its sender repeats the request over HTTP, where a reply can explain
	// the refusal.
	if c := from.call; c != nil {
		c.refusal = cmp.Or(refusal, by.identity.Forbid(fmt.Sprintf("send %v to log %v", m.MessageKind(), m.LogID())))
		if reason == auth.OtherWriter {
			c.refusal = errors.New("another client is using this epoch of the log; open the log again")
		}
		c.end(callRefused)
	}
	return false
}

// exceedsNode reports whether another node asks for more than reading and maintenance (P16). That
// node could otherwise write into the epoch of a user's writer.
func (t *thread) exceedsNode(m protocol.Request, by *caller) bool {
	return by.identity.Node && m.MessageKind() != protocol.KindRead && !t.core.Machine().IsMaintenance(m)
}

// screen checks a request when it arrives, before it can take up room in a log's queue. It reports
// whether the request is authorized and within its quota, and refuses it otherwise.
func (t *thread) screen(now protocol.Time, m protocol.Request, from origin) bool {
	if !t.authorize(m, from, "") {
		return false
	}
	if from.by == nil || from.by.account == nil {
		return true
	}
	wait := t.spend(time.Duration(now), m, from.by)
	if wait == 0 {
		return true
	}
	t.hear(m) // a throttled writer is not silent
	t.metrics.CountReply(m.MessageKind(), protocol.StatusOverloaded)
	reply := m.Refusal(protocol.StatusOverloaded, 0, t.core.Incarnation())
	ack, isAck := reply.(*protocol.Ack)
	if isAck {
		ack.RetryAfter = protocol.Time(wait)
	}
	switch c := from.call; {
	case c == nil:
		t.outbox.reply(from.remote, reply)
	case isAck:
		c.ack = *ack
		c.end(callAck)
	default:
		c.refusal = from.by.overQuota(m.MessageKind().String()+"s", wait)
		c.end(callRefused)
	}
	return false
}

func (by *caller) overQuota(what string, wait time.Duration) error {
	return &httpstore.QuotaError{
		RetryAfter: wait, Message: fmt.Sprintf("tenant %q has used up its quota for %s", by.identity.Tenant, what),
	}
}

// notePromise records the sender of m in the audit log if m has raised its log's promised epoch.
// This audit event also covers clients that change the metadata without passing through a node.
func (t *thread) notePromise(m protocol.Request, by *caller, before protocol.Epoch) {
	epoch, _ := t.core.Machine().Promised(m.LogID())
	if epoch == before {
		return
	}
	name, _ := claimedName(m)
	e := audit.Event{Time: time.Now().UTC(), Action: audit.Promise, Log: name, Detail: fmt.Sprintf("epoch %d", epoch)}
	if by != nil {
		t.core.Machine().Bind(m, by.client)
		by.sign(&e)
	}
	select {
	case t.node.security.promises <- e:
	default:
		t.node.security.auditFailures.Add(1)
	}
}

func (by *caller) sign(e *audit.Event) {
	id := by.identity
	e.Subject, e.Tenant, e.Credential, e.From = id.Subject, id.Tenant, string(id.Kind)+":"+id.ID, by.from
}

// Identity and the methods below implement proxy.Caller.
func (by *caller) Identity() *auth.Identity { return by.identity }
func (by *caller) Refused(err error)        { by.node.countRefusal(err, by.from) }

func (by *caller) Audit(e audit.Event) {
	by.sign(&e)
	by.node.record(e)
}
