package group

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/kafka/internal/table"
)

// The states have Kafka's names. A rebalance leads from empty or stable through preparing and
// completing to stable, and begins again whenever a member comes or goes.
const (
	empty      = "Empty"
	preparing  = "PreparingRebalance"  // waiting for the members to join
	completing = "CompletingRebalance" // waiting for the leader's assignment
	stable     = "Stable"
)

// tickEvery is how often a group with members looks for those that are late.
const tickEvery = 250 * time.Millisecond

// group is guarded by its shard's lock. Its exported fields are stored.
type group struct {
	State      string    `json:"state"`
	Generation int32     `json:"generation"`
	Type       string    `json:"type"`
	Protocol   string    `json:"protocol"`
	Members    []*member `json:"members"` // the first leads
	Changed    int64     `json:"changed"`
	// Modern means that the group has the newer protocol. It then has consumers in place of
	// members, its generation is its epoch, its protocol is its assignor, and its state is empty or
	// stable.
	Modern bool `json:"modern,omitempty"`

	consumers map[string]*consumer
	plan      plan

	shard    *Shard
	name     string
	offsets  map[Partition]Offset
	invited  map[string]time.Time // ids that were handed out, until they expire
	deadline time.Time            // of the present step of a rebalance
	tickAt   time.Time            // when the next tick is due, or zero
	savedAt  btrlog.LSN           // the last record with the group's state and members
	counted  int                  // the bytes that recount has charged to the shard
}

type protocol struct {
	Name     string `json:"name"`
	Metadata []byte `json:"metadata"`
}

// member is guarded by its shard's lock. Its exported fields are stored.
type member struct {
	ID         string     `json:"id"`
	Instance   *string    `json:"instance,omitempty"`
	Client     string     `json:"client"`
	Host       string     `json:"host"`
	Session    int32      `json:"session_ms"`
	Rebalance  int32      `json:"rebalance_ms"`
	Protocols  []protocol `json:"protocols"`
	Assignment []byte     `json:"assignment"`

	heard time.Time // its session counts from here
	// Each is set while such a request waits. It has room for the one reply, so a send under the
	// lock never blocks.
	joining chan *kmsg.JoinGroupResponse
	syncing chan *kmsg.SyncGroupResponse
}

func millis(n int32) time.Duration { return time.Duration(n) * time.Millisecond }

func (m *member) metadata(name string) ([]byte, bool) {
	for _, p := range m.Protocols {
		if p.Name == name {
			return p.Metadata, true
		}
	}
	return nil, false
}

func (m *member) answerJoin(r *kmsg.JoinGroupResponse) {
	if m.joining != nil {
		m.joining <- r
		m.joining = nil
		m.heard = time.Now()
	}
}

func (m *member) answerSync(r *kmsg.SyncGroupResponse) {
	if m.syncing != nil {
		m.syncing <- r
		m.syncing = nil
		m.heard = time.Now()
	}
}

// dismiss ends the member's waiting requests.
func (m *member) dismiss(why *kerr.Error) {
	m.answerJoin(RefuseJoin(m.ID, why.Code))
	m.answerSync(&kmsg.SyncGroupResponse{ErrorCode: why.Code})
}

// find returns a member, or the code that says why there is none. The group may be nil.
func (g *group) find(id string, instance *string) (*member, int16) {
	if g == nil {
		return nil, kerr.UnknownMemberID.Code
	}
	for _, m := range g.Members {
		matches := m.ID == id
		if instance != nil { // a static member goes by its instance
			matches = m.Instance != nil && *m.Instance == *instance
		}
		if !matches {
			continue
		}
		if m.ID != id {
			return m, kerr.FencedInstanceID.Code // the id is not that of the instance's latest process
		}
		return m, 0
	}
	return nil, kerr.UnknownMemberID.Code
}

// hear is like find, for a request that must be of the present generation.
func (g *group) hear(id string, instance *string, generation int32) (*member, int16) {
	m, code := g.find(id, instance)
	if code != 0 {
		return m, code
	}
	if generation != g.Generation {
		return nil, kerr.IllegalGeneration.Code
	}
	m.heard = time.Now()
	return m, 0
}

// save queues the group's record for the next Settle.
func (g *group) save() {
	g.Changed = time.Now().UnixMilli()
	g.recount()
	g.shard.put(table.Changes{groupKey + g.name: g})
	g.savedAt = g.shard.table.LSN
}

// resume starts a group that was read from the log. Its members get a full session to find this
// gateway. A rebalance begins again, because the waiting requests were at the old one.
func (g *group) resume() {
	g.resumeConsumers()
	g.renewAll(time.Now())
	if g.State == preparing || g.State == completing {
		g.enter(preparing)
	}
	g.advance()
}

// enter begins a step of a rebalance, with as much time as the slowest member has asked for.
func (g *group) enter(state string) {
	longest := int32(0)
	for _, m := range g.Members {
		longest = max(longest, m.Rebalance)
	}
	g.State = state
	g.deadline = time.Now().Add(millis(longest))
}

// rebalance makes all members join again. Those that do not wait hear of it by their heartbeats.
func (g *group) rebalance() {
	if g.State != preparing {
		g.enter(preparing)
		for _, m := range g.Members {
			m.answerSync(&kmsg.SyncGroupResponse{ErrorCode: kerr.RebalanceInProgress.Code})
		}
	}
}

func (g *group) remove(gone func(*member) bool) {
	before := len(g.Members)
	g.Members = slices.DeleteFunc(g.Members, func(m *member) bool {
		if !gone(m) {
			return false
		}
		m.dismiss(kerr.UnknownMemberID)
		return true
	})
	if len(g.Members) < before {
		g.rebalance()
	}
}

// advance drops the members that are late, completes a join if all are there, and sets the timer.
func (g *group) advance() {
	now := time.Now()
	maps.DeleteFunc(g.invited, func(_ string, until time.Time) bool { return now.After(until) })
	if g.isDeaf(now) {
		g.renewAll(now)
	}

	// Late members go before the count, so that the join does not wait for them.
	g.dropLateConsumers(now)
	overdue := g.State != stable && now.After(g.deadline)
	joinIsOver := overdue && g.State == preparing
	g.remove(func(m *member) bool {
		// A static member that misses a join keeps its place, until its session ends.
		late := overdue && (!joinIsOver || m.Instance == nil)
		return m.joining == nil && m.syncing == nil && (late || now.Sub(m.heard) > millis(m.Session))
	})

	joined := 0
	for _, m := range g.Members {
		if m.joining != nil {
			joined++
		}
	}
	switch {
	case g.State != preparing:
	case joined == len(g.Members), joinIsOver && joined > 0:
		g.completeJoin()
	case joinIsOver: // nobody could assign the partitions
		g.enter(preparing)
	}

	g.recount()
	if len(g.Members)+len(g.consumers)+len(g.invited) > 0 && g.tickAt.IsZero() {
		g.tickAt = now.Add(tickEvery)
		time.AfterFunc(tickEvery, g.tick)
	}
}

// isDeaf reports whether the members' silence may be this gateway's fault. A member that was
// dropped meanwhile would not hear of it, and would read on beside the next owner of its
// partitions.
func (g *group) isDeaf(now time.Time) bool {
	wasFrozen := !g.tickAt.IsZero() && now.Sub(g.tickAt) > stallAfter
	// While the log is stalled, a member's heartbeat may be queued behind its commit.
	return wasFrozen || g.shard.stalled() || !g.shard.isReachable()
}

// renewAll begins each member's session anew.
func (g *group) renewAll(now time.Time) {
	for _, m := range g.Members {
		m.heard = now
	}
	for _, m := range g.consumers {
		m.renew(now)
	}
}

// tick lets time pass in a group that gets no requests. It runs in the timer's goroutine.
func (g *group) tick() {
	s := g.shard
	s.mu.Lock()
	if now := time.Now(); g.isDeaf(now) { // first, because that goes by tickAt
		g.renewAll(now)
	}
	g.tickAt = time.Time{}
	if s.writer.Err() == nil && s.groups[g.name] == g {
		g.advance()
	}
	changed := len(s.queue) > 0
	s.mu.Unlock()
	if changed {
		_ = s.Settle(context.Background()) // the next request meets the error
	}
}

// supports reports whether all members but one have a protocol.
func (g *group) supports(name string, except *member) bool {
	return !slices.ContainsFunc(g.Members, func(m *member) bool {
		_, has := m.metadata(name)
		return !has && m != except
	})
}

// vote returns the common protocol that most members prefer.
func (g *group) vote() (winner string) {
	votes := map[string]int{}
	for _, m := range g.Members {
		if i := slices.IndexFunc(m.Protocols, func(p protocol) bool { return g.supports(p.Name, nil) }); i >= 0 {
			votes[m.Protocols[i].Name]++
			if votes[m.Protocols[i].Name] > votes[winner] {
				winner = m.Protocols[i].Name
			}
		}
	}
	return winner
}

// completeJoin begins the next generation. It may answer before it saves, because each waiting
// request calls Settle, which needs the lock that is held here.
func (g *group) completeJoin() {
	if i := slices.IndexFunc(g.Members, func(m *member) bool { return m.joining != nil }); i > 0 {
		g.Members[0], g.Members[i] = g.Members[i], g.Members[0] // the leader must be one who is here
	}
	g.Generation++
	g.Protocol = g.vote()
	g.enter(completing)
	if len(g.Members) == 0 {
		g.State = empty
	}
	for _, m := range g.Members {
		m.answerJoin(g.joined(m))
	}
	g.save()
}

// joined returns the reply to a member's join. Only the leader's lists the members.
func (g *group) joined(m *member) *kmsg.JoinGroupResponse {
	r := &kmsg.JoinGroupResponse{Generation: g.Generation, ProtocolType: new(g.Type), Protocol: new(g.Protocol),
		LeaderID: g.Members[0].ID, MemberID: m.ID}
	if m != g.Members[0] {
		return r
	}
	for _, other := range g.Members {
		metadata, _ := other.metadata(g.Protocol)
		r.Members = append(r.Members,
			kmsg.JoinGroupResponseMember{MemberID: other.ID, InstanceID: other.Instance, ProtocolMetadata: metadata})
	}
	return r
}
