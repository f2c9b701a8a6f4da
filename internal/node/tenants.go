package node

import (
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/auth/quota"
	"github.com/btrlog/btrlog/internal/node/proxy"
	"github.com/btrlog/btrlog/internal/node/respond"
	"github.com/btrlog/btrlog/internal/protocol"
)

const (
	// lookupsPerOpen converts a tenant's limit on opens into a limit on the individual requests
	// that opens and deletions send. Each such request may make the shard read the log's metadata,
	// and one open sends several requests.
	lookupsPerOpen = 8
	// fullPause is how long a tenant is told to wait while it has too many unarchived bytes.
	fullPause = securityEvery
	// recoveryBytes is extra room for takeovers and retransmissions. They are accepted until a
	// tenant's unarchived bytes exceed twice its limit plus this amount. The amount covers a
	// default window of uncommitted records plus the copy that a takeover makes.
	recoveryBytes = 128 << 20
)

// tenantTable holds the quotas of the tenants that have contacted this node.
type tenantTable struct {
	mu      sync.Mutex
	policy  *auth.Policy
	tenants map[string]*tenant
	capped  atomic.Bool // some tenant has a limit on unarchived bytes
}

type tenant struct {
	limits     atomic.Pointer[auth.Tenant]
	unarchived atomic.Int64  // bytes on this node, as last measured
	full       atomic.Uint64 // appends refused for that reason

	// The table's lock guards the maps. Both are indexed by class, and the default class is "".
	accounts map[string]*account
	budgets  map[string]*budget
}

// account refers to the budget to which a caller's requests are charged. It switches budgets if the
// policy adds or removes the caller's class.
type account struct {
	*tenant
	budget atomic.Pointer[budget]
}

type budget struct {
	appends, bytes, opens, lookups, reads quota.Bucket
	shards                                []budgetShare
}

// budgetShare belongs to one shard's thread.
type budgetShare struct {
	appends, bytes quota.Share
	_              [64]byte // keeps the threads on separate cache lines
}

// apply installs a new policy.
func (t *tenantTable) apply(p *auth.Policy, now time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.policy = p
	capped := false
	for _, limits := range p.Tenants {
		capped = capped || limits.UnarchivedBytes > 0
	}
	t.capped.Store(capped)
	for name, one := range t.tenants {
		one.configure(p.Tenants[name], now)
	}
}

// configure applies a tenant's limits to its accounts. The caller holds the table's lock.
func (t *tenant) configure(limits auth.Tenant, now time.Duration) {
	t.limits.Store(&limits)
	for class, a := range t.accounts {
		rates, defined := limits.Classes[class]
		if !defined {
			class, rates = "", limits.Rates
		}
		b := t.budgets[class]
		b.appends.SetRate(rates.Appends, now)
		b.bytes.SetRate(rates.Bytes, now)
		b.opens.SetRate(rates.Opens, now)
		b.lookups.SetRate(lookupsPerOpen*rates.Opens, now)
		b.reads.SetRate(rates.ReadBytes, now)
		a.budget.Store(b)
	}
}

// account returns the account of a grant, or nil if the grant has no tenant.
func (t *tenantTable) account(g *auth.Grant, shards int, now time.Duration) *account {
	if g.Tenant == "" {
		return nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	one := t.tenants[g.Tenant]
	if one == nil {
		one = &tenant{accounts: map[string]*account{}, budgets: map[string]*budget{}}
		if t.tenants == nil {
			t.tenants = map[string]*tenant{}
		}
		t.tenants[g.Tenant] = one
	}
	if one.accounts[g.Class] == nil {
		for _, class := range []string{"", g.Class} {
			if one.accounts[class] == nil {
				one.accounts[class] = &account{tenant: one}
				one.budgets[class] = &budget{shards: make([]budgetShare, shards)}
			}
		}
		one.configure(t.policy.Tenants[g.Tenant], now)
	}
	return one.accounts[g.Class]
}

// measureTenants adds up each tenant's unarchived bytes over the shards.
func (n *Node) measureTenants() {
	t := &n.security.tenants
	if !t.capped.Load() {
		return
	}
	shards := n.reporter.UnarchivedByTenant()
	t.mu.Lock()
	defer t.mu.Unlock()
	for name, one := range t.tenants {
		var bytes uint64
		for _, byTenant := range shards {
			bytes += byTenant[name]
		}
		one.unarchived.Store(int64(bytes))
	}
}

// spend charges a request to its sender's tenant. It returns zero if the request may proceed, and
// otherwise the time to wait. Charging an append writes no shared memory, except when the shard
// draws its next chunk of the quota.
func (t *thread) spend(now time.Duration, m protocol.Request, by *caller) (wait time.Duration) {
	const _ = protocol.KindDrop + 1 - protocol.KindEnd // a new Kind must be considered here
	b := by.account.budget.Load()
	switch m := m.(type) {
	case *protocol.Append:
		return t.spendAppend(now, m, by.account, b)
	case *protocol.Watermark:
		return 0 // the message lets the node archive, which frees space
	case *protocol.Read:
		if m.From == 0 {
			return 0 // it asks for no records
		}
		return b.reads.Take(0, now) // the reply is charged for its bytes
	}
	return b.lookups.Take(1, now) // Fetch too: a takeover must not wait for the tenant's readers
}

func (t *thread) spendAppend(now time.Duration, m *protocol.Append, a *account, b *budget) time.Duration {
	records, bytes := int64(m.Count), int64(len(m.Block))-int64(m.Count)*protocol.RecordOverhead
	limit := a.limits.Load().UnarchivedBytes
	if m.Kind != protocol.AppendNormal {
		records = 1 // a takeover must work when the old writer has used up the quota
	}
	unarchived := a.unarchived.Load()
	full := limit > 0 && unarchived > limit
	if full && (m.Kind != protocol.AppendNormal || m.First <= t.core.Machine().Highest(m.Log)) {
		// Records that are already stored may be unable to commit without this append, and they
		// cannot be archived until they commit.
		full = unarchived > 2*limit+recoveryBytes
	}
	share := &b.shards[t.index]
	if !full && share.appends.Ready(&b.appends, records, now) && share.bytes.Ready(&b.bytes, max(bytes, 0), now) {
		share.appends.Spend(records)
		share.bytes.Spend(max(bytes, 0))
		return 0
	}
	if t.core.Machine().Stores(m) {
		return 0 // only the ack was lost, and records that cannot commit are never archived
	}
	if full {
		a.full.Add(1)
		return fullPause
	}
	return max(b.wait(t.index, now), time.Millisecond)
}

func (b *budget) wait(shard int, now time.Duration) time.Duration {
	s := &b.shards[shard]
	return max(s.appends.Wait(&b.appends, now), s.bytes.Wait(&b.bytes, now))
}

// pause returns how long the caller should wait before its next append to a shard.
func (by *caller) pause(shard int, now protocol.Time) protocol.Time {
	if by == nil || by.account == nil {
		return 0
	}
	return protocol.Time(by.account.budget.Load().wait(shard, time.Duration(now)))
}

func (by *caller) bucket(r proxy.Rate) (b *quota.Bucket, what string) {
	switch budget := by.account.budget.Load(); r {
	case proxy.Opens:
		return &budget.opens, "opens"
	case proxy.ReadBytes:
		return &budget.reads, "reads"
	default:
		return &budget.bytes, "written bytes"
	}
}

// Take and the methods below implement proxy.Caller.
func (by *caller) Take(r proxy.Rate, cost int64) error {
	if by.account == nil {
		return nil
	}
	b, what := by.bucket(r)
	if wait := b.Take(cost, by.node.clock()); wait > 0 {
		return by.overQuota(what, wait)
	}
	return nil
}

func (by *caller) Charge(r proxy.Rate, cost int64) {
	if by != nil && by.account != nil {
		b, _ := by.bucket(r)
		b.Charge(cost, by.node.clock())
	}
}

func (by *caller) MaxLogs() int64 {
	if by.account == nil {
		return 0
	}
	return by.account.limits.Load().Logs
}

// eachRefusal reports how often each tenant was refused for each limit. It omits counts of zero.
func (t *tenantTable) eachRefusal(visit func(tenant, limit string, refused uint64)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for name, one := range t.tenants {
		refused := map[string]uint64{"unarchived_bytes": one.full.Load()}
		for _, b := range one.budgets {
			refused["appends"] += b.appends.Refused()
			refused["bytes"] += b.bytes.Refused()
			refused["opens"] += b.opens.Refused() + b.lookups.Refused()
			refused["read_bytes"] += b.reads.Refused()
		}
		for limit, n := range refused {
			if n > 0 {
				visit(name, limit, n)
			}
		}
	}
}

// Quota is what a tenant may know of the policy. It is empty for a caller without a tenant.
type Quota struct {
	Tenant   string       `json:"tenant,omitempty"`
	Settings *auth.Tenant `json:"settings,omitempty"` // nil if the tenant has none
}

func (n *Node) serveQuota(w http.ResponseWriter, r *http.Request) {
	var q Quota
	if by := callerOf(r); by != nil {
		q.Tenant = by.identity.Tenant
		if t, ok := n.security.policy.Load().Tenants[q.Tenant]; ok {
			q.Settings = &t
		}
	}
	respond.JSON(w, q)
}
