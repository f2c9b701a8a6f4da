package report

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/auth/seal"
	ours "github.com/btrlog/btrlog/metrics"
)

var (
	mAuth = gauge("btrlog_node_auth_mode", "1",
		"Always 1. The mode is required, transitional, insecure or loopback. Only required keeps strangers out.",
		"mode")
	mDenied = counter("btrlog_node_denied_total", "requests",
		"Requests that were refused because of their credentials, by reason.", "reason")
	mUnopened = counter("btrlog_node_unauthenticated_packets_total", "packets",
		"Packets that were dropped without a reply because they could not be authenticated, by reason.", "reason")
	mAnonymous = counter("btrlog_node_anonymous_total", "requests", "Requests and packets without credentials "+
		"that transitional mode accepted. Once this stops rising, you can require authentication.")
	mSessions = gauge("btrlog_node_sessions", "sessions", "Sessions for encrypted packets.")
	mExpiry   = gauge("btrlog_node_credential_expiry_seconds", "seconds",
		"Time until the node's certificate expires, or the longest-lived CA that it trusts.", "credential")
	mWarnings = gauge("btrlog_node_credential_warnings", "warnings",
		"Problems with the node's credentials: they expire soon, changed files cannot be loaded, "+
			"or an issuer's keys cannot be fetched.")
	mPolicyAge = gauge("btrlog_node_policy_age_seconds", "seconds",
		"Time since the node last read the tenants and revocations.")
	mOverQuota = counter("btrlog_node_over_quota_total", "requests",
		"Requests that were refused because of a tenant's quota. Only the 100 highest counts are shown.",
		"tenant", "limit")
	mAuditFailures = counter("btrlog_node_audit_failures_total", "failures", "Failed writes to the audit log.")
	mKeyFailures   = counter("btrlog_node_issuer_fetch_failures_total", "failures",
		"Failed attempts to fetch the keys of an issuer of tokens.", "issuer")

	securityDescs = []*ours.Desc{
		mAuth, mDenied, mUnopened, mAnonymous, mSessions, mExpiry, mWarnings, mPolicyAge, mOverQuota, mAuditFailures,
		mKeyFailures,
	}
)

// maxQuotaSeries bounds the series of mOverQuota, which has a label for the tenant.
const maxQuotaSeries = 100

func (rep *Reporter) addSecurityMetrics(l *ours.List, v *Snapshot) {
	s := &v.Security
	l.Add(mAuth, 1, string(v.Identity.Auth))
	for r := range auth.ReasonEnd {
		l.Add(mDenied, float64(s.Denied[r.String()]), r.String())
	}
	if rep.cfg.Credentials == nil {
		return
	}
	for d := seal.OK + 1; d < seal.DropEnd; d++ {
		l.Add(mUnopened, float64(s.Dropped[d.String()]), d.String())
	}
	l.Add(mAnonymous, float64(s.Anonymous))
	l.Add(mSessions, float64(s.Sessions))
	for _, what := range []string{"ca", string(auth.Certificate)} {
		l.Add(mExpiry, time.Until(s.Expires[what]).Seconds(), what)
	}
	l.Add(mWarnings, float64(len(s.Warnings)))
	l.Add(mPolicyAge, float64(s.PolicyAgeMS)/1000)
	l.Add(mAuditFailures, float64(s.AuditFailures))
	for _, issuer := range slices.Sorted(maps.Keys(s.KeyFetchFailures)) {
		l.Add(mKeyFailures, float64(s.KeyFetchFailures[issuer]), issuer)
	}
	type series struct {
		tenant, limit string
		refused       uint64
	}
	var all []series
	rep.host.EachRefusal(func(tenant, limit string, n uint64) { all = append(all, series{tenant, limit, n}) })
	slices.SortFunc(all, func(a, b series) int { return cmp.Compare(b.refused, a.refused) })
	for _, one := range all[:min(len(all), maxQuotaSeries)] {
		l.Add(mOverQuota, float64(one.refused), one.tenant, one.limit)
	}
}
