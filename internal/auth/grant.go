// Package auth establishes who a caller is and what it may do. docs/SECURITY.md describes the
// model.
//
//	certificate ──► Material ──► Identity ──► Policy.Admits ──► Grant.Allows
//	token ────────►    ▲
//	                 Files: the CA bundle and the token keys, reloaded when they change
//
// A credential carries its own Grant, so a node needs no list of users. The cluster's Policy can
// only take rights away: it revokes credentials and sets quotas.
//
// A tenant owns the logs whose names start with the tenant's name and a dot. A log's name never
// changes, so a log never changes its tenant, and two tenants never compete for a name.
package auth

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/btrlog/btrlog/internal/base/input"
)

// Ops is a set of operations.
type Ops uint8

// The operations. The first five concern the logs that a Grant covers.
const (
	// Read allows reading records and metadata.
	Read Ops = 1 << iota
	// Append allows taking over a log and writing to it. It includes Read, because a takeover must
	// read the log's tail.
	Append
	// Create allows creating logs.
	Create
	// Trim allows trimming a log and changing its retention. It includes Read, because a trim must
	// find the log's end.
	Trim
	// Delete allows deleting logs.
	Delete
	// Monitor allows reading the status, metrics and traces of nodes. These reveal the name of
	// every log.
	Monitor
	// Admin includes all other operations. It also allows changing the cluster and its Policy, and
	// reading the audit log.
	Admin
	// Mirror allows the other operations on the logs of Kafka's gateways too, and writing a
	// mirror's receipts and reports. It includes Read.
	Mirror

	// AnyOnLog is the set of operations that concern a log.
	AnyOnLog = Read | Append | Create | Trim | Delete
)

var opNames = []string{"read", "append", "create", "trim", "delete", "monitor", "admin", "mirror"}

// ParseOps parses a comma-separated list of operations, such as "read,append".
func ParseOps(list string) (ops Ops, err error) {
	names := input.List(list)
	if len(names) == 0 {
		names = []string{""}
	}
	for _, name := range names {
		i := slices.Index(opNames, input.Word(name))
		if i < 0 {
			return 0, fmt.Errorf("%.40q is not an operation; use %s", name, strings.Join(opNames, ", "))
		}
		ops |= 1 << i
	}
	return ops, nil
}

// String returns the form that ParseOps accepts.
func (o Ops) String() string {
	var names []string
	for i, name := range opNames {
		if o&(1<<i) != 0 {
			names = append(names, name)
		}
	}
	return strings.Join(names, ",")
}

// MarshalText returns the same text as String.
func (o Ops) MarshalText() ([]byte, error) { return []byte(o.String()), nil }

// UnmarshalText parses the text with ParseOps.
func (o *Ops) UnmarshalText(text []byte) (err error) {
	*o, err = ParseOps(string(text))
	return err
}

// Grant is what a credential allows.
type Grant struct {
	// Tenant restricts the grant to that tenant's logs. The tenant's quota then applies.
	Tenant string `json:"tenant,omitempty"`
	// Prefix restricts the grant to logs whose full names start with it.
	Prefix string `json:"prefix,omitempty"`
	Ops    Ops    `json:"ops"`
	// Class selects one of the tenant's quota classes. If the class is unknown, the tenant's
	// default quota applies.
	Class string `json:"class,omitempty"`
}

// Check returns an error if the grant is malformed or contradicts itself.
func (g *Grant) Check() error {
	if g.Tenant != "" {
		if err := CheckLabel("tenant", g.Tenant); err != nil {
			return err
		}
	}
	if g.Class != "" {
		if err := CheckLabel("class", g.Class); err != nil {
			return err
		}
	}
	switch {
	case g.Ops == 0:
		return errors.New("no operation is allowed")
	case len(g.Prefix) > 128 || strings.Trim(g.Prefix, labelBytes+".") != "":
		return fmt.Errorf("prefix %.40q is not the start of a log name", g.Prefix)
	case g.Tenant != "" && g.Prefix != "" && TenantOf(g.Prefix) != g.Tenant:
		return fmt.Errorf("prefix %q must start with %q, like all logs of that tenant", g.Prefix, g.Tenant+".")
	case g.Class != "" && g.Tenant == "":
		return errors.New("a quota class needs a tenant")
	case g.Ops&(Monitor|Admin) != 0 && !g.CoversAll():
		return errors.New("monitor and admin concern the whole cluster, so they cannot have a tenant or a prefix")
	}
	return nil
}

const labelBytes = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_"

// CheckLabel validates the name of a tenant or a quota class. The first argument names the kind of
// label, for use in the error message.
func CheckLabel(what, name string) error {
	if name == "" || len(name) > 63 || strings.Trim(name, labelBytes) != "" || name[0] == '-' || name[0] == '_' {
		return fmt.Errorf("%s %.70q must have 1 to 63 letters, digits, '-' or '_', and start with a letter or digit",
			what, name)
	}
	return nil
}

// TenantOf returns the tenant that owns a log. It is empty if the log's name contains no dot.
func TenantOf(log string) string { return log[:max(0, strings.IndexByte(log, '.'))] }

// Has reports whether the grant includes at least one of ops.
func (g *Grant) Has(ops Ops) bool {
	return g.Ops&(ops|Admin) != 0 || ops&Read != 0 && g.Ops&(Append|Trim|Mirror) != 0
}

// CoversAll reports whether the grant applies to every log.
func (g *Grant) CoversAll() bool { return g.Tenant == "" && g.Prefix == "" }

// Covers reports whether the grant applies to the named log. It does not allocate.
func (g *Grant) Covers(log string) bool {
	if log == DefaultCatalog { // its writer could forge a user who has more than the prefix
		return g.CoversAll()
	}
	return strings.HasPrefix(log, g.Prefix) && (g.Tenant == "" || TenantOf(log) == g.Tenant)
}

// Allows reports whether the grant includes at least one of ops on the named log.
func (g *Grant) Allows(ops Ops, log string) bool { return g.Has(ops) && g.Covers(log) }

// Scope returns the common prefix of the names that the grant covers.
func (g *Grant) Scope() string {
	if g.Prefix == "" && g.Tenant != "" {
		return g.Tenant + "."
	}
	return g.Prefix
}

// String describes the grant for an error message.
func (g Grant) String() string {
	if g.CoversAll() {
		return g.Ops.String() + " on all logs"
	}
	return fmt.Sprintf("%v on logs named %s*", g.Ops, g.Scope())
}

// Kind is the type of a credential.
type Kind string

// The kinds of credential.
const (
	Token       Kind = "token"
	Certificate Kind = "certificate"
	// Password is that of a user of the Kafka gateway. Nodes accept none.
	Password Kind = "password"
)

// Identity is the content of a credential. It is immutable.
type Identity struct {
	Grant
	// Subject names the holder. For a node, it is the node's name.
	Subject string `json:"subject"`
	// Node is set for a log node. Only a certificate can identify its holder as a node.
	Node bool `json:"node,omitempty"`
	// Gateway is set for the certificate of a Kafka gateway.
	Gateway bool `json:"-"`
	Kind    Kind `json:"kind"`
	// ID identifies the credential for revocation: a token's jti or a certificate's serial number.
	ID      string    `json:"id"`
	Issued  time.Time `json:"issued"`
	Expires time.Time `json:"expires"`
}

// Reason says why a caller was refused. It is also used as a metric label.
type Reason uint8

// The reasons for a refusal.
const (
	NoCredentials Reason = iota
	Malformed
	Untrusted // the signature, issuer, algorithm or audience is wrong
	Expired   // or not yet valid
	Revoked
	StalePolicy // the node cannot tell whether the credential is revoked
	Forbidden   // the grant does not allow the request
	OtherWriter // another client won the epoch
	Browser     // a web page sent the request
	// ReasonEnd is one more than the highest valid Reason.
	ReasonEnd
)

var reasonNames [ReasonEnd]string = [...]string{
	"no_credentials", "malformed", "untrusted", "expired", "revoked", "stale_policy", "forbidden", "other_writer",
	"browser",
}

func (r Reason) String() string { return reasonNames[r] }

// Refusal is an error that explains to a caller why it was refused.
type Refusal struct {
	Reason Reason
	Text   string
}

func (r *Refusal) Error() string { return r.Text }

// Refuse returns a *Refusal.
func Refuse(reason Reason, format string, args ...any) error {
	return &Refusal{reason, fmt.Sprintf(format, args...)}
}

// Forbid returns the refusal for an action that the identity's grant does not allow.
func (id *Identity) Forbid(action string) error {
	return Refuse(Forbidden, "%q may not %s: its %s allows %v", id.Subject, action, id.Kind, id.Grant)
}

// clockSkew is how far a credential's time of issue may lie in the future.
const clockSkew = 5 * time.Minute

// checkTime returns a refusal unless the identity is valid at the given time.
func (id *Identity) checkTime(now time.Time) error {
	switch {
	case !now.Before(id.Expires):
		return Refuse(Expired, "the %s of %q expired at %s, and it is now %s; replace it, or correct the clock",
			id.Kind, id.Subject, stamp(id.Expires), stamp(now))
	case id.Issued.After(now.Add(clockSkew)):
		return Refuse(Expired, "the %s of %q is valid from %s, but it is now %s; correct the clock",
			id.Kind, id.Subject, stamp(id.Issued), stamp(now))
	}
	return nil
}

func stamp(t time.Time) string { return t.UTC().Format(time.RFC3339) }
