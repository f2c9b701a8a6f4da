package auth

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

// A mirror carries revocations from one cluster's policy into another's. The reason of a carried
// entry names the clusters through which it came. So it never returns to one of them, and ends when
// the last of them drops it, while what a cluster has revoked itself stays.

const (
	carriedPrefix = "copied from cluster "
	carriedVia    = " via "
	// disabledPrefix begins the id of an entry among the tokens that stands for a disabled tenant,
	// which has no reason of its own.
	disabledPrefix = "disabled tenant "
)

// route returns the ids of the clusters through which the entry came, or nil.
func (r Revocation) route() []string {
	if clusters, carried := strings.CutPrefix(r.Reason, carriedPrefix); carried {
		return strings.Split(clusters, carriedVia)
	}
	return nil
}

// CarriedFrom returns the id of the cluster from which a mirror has brought the entry, or "".
func (r Revocation) CarriedFrom() string {
	if route := r.route(); route != nil {
		return route[len(route)-1]
	}
	return ""
}

// DisabledID returns the id of the entry in Policy.Tokens that says from where a mirror has brought
// the news that a tenant is disabled.
func DisabledID(tenant string) string { return disabledPrefix + tenant }

// IsDisabledID reports whether an id comes from DisabledID.
func IsDisabledID(id string) bool { return strings.HasPrefix(id, disabledPrefix) }

// Revocations returns what a mirror needs of the policy. It has no limits, none of the reasons that
// people gave, and only the tenants that are shown.
func (p *Policy) Revocations(shows func(tenant string) bool) Policy {
	out := new(Policy).Clone()
	for name, t := range p.Tenants {
		if shows(name) && (t.Disabled || !t.RevokedThrough.IsZero()) {
			out.Tenants[name] = Tenant{Disabled: t.Disabled, RevokedThrough: t.RevokedThrough}
		}
	}
	for _, kind := range []Kind{Token, Certificate} {
		for id, r := range p.Revoked(kind) {
			if r.route() == nil {
				r.Reason = ""
			}
			if tenant, isTenant := strings.CutPrefix(id, disabledPrefix); !isTenant || shows(tenant) {
				out.Revoked(kind)[id] = r
			}
		}
	}
	return out
}

// Carriage is the way from one cluster to another, by their ids, at a time.
type Carriage struct {
	From, To string
	Now      time.Time
}

// Carry makes a policy refuse all that the source's refuses. It returns in words what it had to
// add. The maps of the target must not be nil.
func (c Carriage) Carry(source, target *Policy) (added []string) {
	for _, kind := range []Kind{Token, Certificate} {
		offered, has := c.offered(source, kind), target.Revoked(kind)
		for id, r := range has {
			if _, stays := offered[id]; !stays && r.CarriedFrom() == c.From {
				target.lift(kind, id)
			}
		}
		for id, r := range offered {
			if what := target.revoke(kind, id, r); what != "" {
				added = append(added, what)
			}
		}
	}
	for name, t := range source.Tenants {
		if here := target.Tenants[name]; t.RevokedThrough.After(here.RevokedThrough) {
			here.RevokedThrough = t.RevokedThrough
			target.Tenants[name] = here
			added = append(added, "the earlier credentials of tenant "+name)
		}
	}
	slices.Sort(added)
	return added
}

// offered returns the source's entries that the target needs, as the target would have them.
func (c Carriage) offered(source *Policy, kind Kind) map[string]Revocation {
	offered := map[string]Revocation{}
	maps.Copy(offered, source.Revoked(kind))
	maps.DeleteFunc(offered, func(id string, _ Revocation) bool { return IsDisabledID(id) })
	for name, t := range source.Tenants {
		if t.Disabled && kind == Token {
			offered[DisabledID(name)] = Revocation{At: c.Now, Reason: source.Tokens[DisabledID(name)].Reason}
		}
	}
	for id, r := range offered {
		route := r.route()
		r.Reason = carriedPrefix + strings.Join(append(route, c.From), carriedVia)
		offered[id] = r
		if slices.Contains(route, c.To) || !r.Expires.IsZero() && c.Now.Sub(r.Expires) > PruneAfter {
			delete(offered, id)
		}
	}
	return offered
}

// PruneAfter is how long a revocation outlives its credential. A node whose clock is behind would
// otherwise accept the credential again.
const PruneAfter = time.Hour

// revoke returns "" if the policy refuses the credential or the tenant already.
func (p *Policy) revoke(kind Kind, id string, r Revocation) (what string) {
	name, isTenant := strings.CutPrefix(id, disabledPrefix)
	t := p.Tenants[name]
	_, listed := p.Revoked(kind)[id]
	switch {
	case isTenant && t.Disabled, !isTenant && listed:
		return ""
	case isTenant:
		t.Disabled = true
		p.Tenants[name] = t
		what = "tenant " + name
	default:
		what = fmt.Sprintf("%s %s", kind, id)
	}
	p.Revoked(kind)[id] = r
	return what
}

func (p *Policy) lift(kind Kind, id string) {
	delete(p.Revoked(kind), id)
	name, isTenant := strings.CutPrefix(id, disabledPrefix)
	if t, known := p.Tenants[name]; isTenant && known {
		t.Disabled = false
		p.Tenants[name] = t
	}
}
