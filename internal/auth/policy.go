package auth

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"time"
)

// Policy holds a cluster's tenants and revocations. The zero value sets no limits and revokes
// nothing.
type Policy struct {
	Tenants map[string]Tenant `json:"tenants,omitempty"`
	// Tokens and Certificates list the revoked credentials by Identity.ID.
	Tokens       map[string]Revocation `json:"revoked_tokens,omitempty"`
	Certificates map[string]Revocation `json:"revoked_certificates,omitempty"`
}

// Tenant holds the limits of one tenant. Each node enforces them separately. Zero means no limit.
type Tenant struct {
	// Rates is shared by all credentials of the tenant that specify either no class or an unknown
	// class.
	Rates
	// Classes holds further budgets. Each budget is shared by the credentials that name its class.
	Classes map[string]Rates `json:"classes,omitempty"`
	// Logs limits the number of logs that the tenant has in the cluster.
	Logs int64 `json:"logs,omitempty"`
	// UnarchivedBytes limits the total size of the tenant's records that a node stores and has not
	// archived yet.
	UnarchivedBytes int64 `json:"unarchived_bytes,omitempty"`
	// Disabled makes the nodes refuse all credentials of the tenant. The tenant's logs are kept.
	Disabled bool `json:"disabled,omitempty"`
	// RevokedThrough makes the nodes refuse the tenant's credentials that were issued at or before
	// this time.
	RevokedThrough time.Time `json:"revoked_through,omitzero"`
}

// Rates holds limits per second. Zero means no limit.
type Rates struct {
	Appends   int64 `json:"appends_per_second,omitempty"` // records
	Bytes     int64 `json:"bytes_per_second,omitempty"`   // of appended records
	Opens     int64 `json:"opens_per_second,omitempty"`   // and other changes of a log's metadata
	ReadBytes int64 `json:"read_bytes_per_second,omitempty"`
}

// Revocation describes why and when a credential was revoked.
type Revocation struct {
	At     time.Time `json:"at"`
	Reason string    `json:"reason,omitempty"`
	// Expires is the credential's expiry, or zero if it is unknown. Once the credential has
	// expired, this entry is no longer needed.
	Expires time.Time `json:"expires,omitzero"`
}

// MaxLimit bounds every limit, so that arithmetic on limits cannot overflow.
const MaxLimit = 1 << 50

// Check returns an error if a name or a limit is invalid.
func (p *Policy) Check() error {
	for name, t := range p.Tenants {
		if err := CheckLabel("tenant", name); err != nil {
			return err
		}
		limits := []int64{t.Logs, t.UnarchivedBytes, t.Appends, t.Bytes, t.Opens, t.ReadBytes}
		for class, r := range t.Classes {
			if err := CheckLabel("class", class); err != nil {
				return err
			}
			limits = append(limits, r.Appends, r.Bytes, r.Opens, r.ReadBytes)
		}
		if slices.Min(limits) < 0 || slices.Max(limits) > MaxLimit {
			return fmt.Errorf("a limit of tenant %q is negative or above %d", name, int64(MaxLimit))
		}
	}
	return nil
}

// Clone returns a deep copy whose maps are not nil.
func (p *Policy) Clone() Policy {
	c := Policy{map[string]Tenant{}, map[string]Revocation{}, map[string]Revocation{}}
	maps.Copy(c.Tokens, p.Tokens)
	maps.Copy(c.Certificates, p.Certificates)
	for name, t := range p.Tenants {
		t.Classes = maps.Clone(t.Classes)
		c.Tenants[name] = t
	}
	return c
}

// Revoked returns the list of revoked credentials of the given kind.
func (p *Policy) Revoked(k Kind) map[string]Revocation {
	if k == Token {
		return p.Tokens
	}
	return p.Certificates
}

// Admits returns a *Refusal if a verified identity has expired or was revoked.
func (p *Policy) Admits(id *Identity, now time.Time) error {
	if r, ok := p.Revoked(id.Kind)[id.ID]; ok {
		return Refuse(Revoked, "%s %s of %q was revoked at %s", id.Kind, id.ID, id.Subject, stamp(r.At))
	}
	switch t := p.Tenants[id.Tenant]; {
	case t.Disabled:
		return Refuse(Revoked, "tenant %q is disabled", id.Tenant)
	case !t.RevokedThrough.IsZero() && !id.Issued.After(t.RevokedThrough):
		return Refuse(Revoked, "all credentials of tenant %q issued through %s were revoked; get a new %s",
			id.Tenant, stamp(t.RevokedThrough), id.Kind)
	}
	return id.checkTime(now)
}

// Changes describes how p differs from the old policy, with one entry for each tenant or credential
// that changed.
func (p *Policy) Changes(old *Policy) (changes []string) {
	for name, t := range p.Tenants {
		if was, ok := old.Tenants[name]; !ok || t.String() != was.String() {
			changes = append(changes, fmt.Sprintf("set tenant %s to %v", name, t))
		}
	}
	for name := range old.Tenants {
		if _, ok := p.Tenants[name]; !ok {
			changes = append(changes, "removed tenant "+name)
		}
	}
	for _, k := range []Kind{Token, Certificate} {
		for id, r := range p.Revoked(k) {
			if was, ok := old.Revoked(k)[id]; !ok || was.Reason != r.Reason {
				changes = append(changes, fmt.Sprintf("revoked %s %s", k, id))
			}
		}
		for id := range old.Revoked(k) {
			if _, ok := p.Revoked(k)[id]; !ok {
				changes = append(changes, fmt.Sprintf("removed the revocation of %s %s", k, id))
			}
		}
	}
	slices.Sort(changes)
	return changes
}

// String returns the tenant's settings as JSON.
func (t Tenant) String() string {
	text, _ := json.Marshal(t) // it fails only for a time that JSON could not have produced
	return string(text)
}
