// Package tenancy is all that the Kafka gateway knows of the log's credentials, rights and quotas.
//
// A gateway has its own certificate, with which it writes the logs of all its clients. So the nodes
// cannot tell those clients apart, and the gateway must apply the cluster's rules itself:
//
//   - It finds out who a client is. [OpenFiles] gives it the keys that verify a token or a
//     certificate, and the result is an [Identity].
//   - It asks that identity's [Grant] for the [Ops] that a request needs.
//   - It reads the cluster's [Policy] with a [PolicyReader], to refuse revoked credentials and to
//     learn each tenant's [Rates]. It keeps a [Bucket] for each rate.
//
// The types are aliases of the nodes' own, so that both judge alike. The gateway may import neither
// package auth nor package meta, so only these names and their members tie it to them.
package tenancy

import (
	"crypto/x509"
	"slices"

	"github.com/btrlog/btrlog/internal/auth"
)

type (
	// Files holds a directory of credentials, and follows its changes.
	Files = auth.Files
	// Material is the content of Files at one moment. It verifies tokens and certificates.
	Material = auth.Material
	// TokenRules says which tokens are acceptable.
	TokenRules = auth.TokenRules
	// UnknownKey is the error for a token whose issuer is trusted, but whose key is not known yet.
	UnknownKey = auth.UnknownKey
	// Identity is what a verified credential says about its holder.
	Identity = auth.Identity
	// Grant is what an identity may do, and to which logs.
	Grant = auth.Grant
	// Ops is a set of operations.
	Ops = auth.Ops
)

// The kinds of an Identity.
const (
	Certificate = auth.Certificate
	Password    = auth.Password
	Token       = auth.Token
)

// The operations. AnyOnLog is the set of those that apply to a single log.
const (
	Read     = auth.Read
	Append   = auth.Append
	Create   = auth.Create
	Trim     = auth.Trim
	Delete   = auth.Delete
	Mirror   = auth.Mirror
	Monitor  = auth.Monitor
	Admin    = auth.Admin
	AnyOnLog = auth.AnyOnLog
)

// DefaultAudience is the audience that a token must name, unless another is configured.
const DefaultAudience = auth.DefaultAudience

// GatewayMark is the kind that marks a gateway's logs.
const GatewayMark = auth.GatewayMark

// OpenFiles reads a directory of credentials.
func OpenFiles(dir string) (*Files, error) { return auth.OpenFiles(dir, "") }

// IsGateway reports whether a certificate was issued to a gateway. It does not verify it.
func IsGateway(c *x509.Certificate) bool {
	id, err := auth.IdentityOf(c)
	return err == nil && !id.Node && slices.Contains(c.ExtKeyUsage, x509.ExtKeyUsageServerAuth)
}

// IsToken reports whether a text has the form of a token. It does not verify it.
func IsToken(text string) bool {
	_, err := auth.ParseToken(text)
	return err == nil
}

// ParseOps reads a list of operations, with commas between their names.
func ParseOps(list string) (Ops, error) { return auth.ParseOps(list) }

// TenantOf returns the tenant that a log's name belongs to.
func TenantOf(log string) string { return auth.TenantOf(log) }

// CheckLabel returns an error unless a name could be that of a tenant. The error calls it what.
func CheckLabel(what, name string) error { return auth.CheckLabel(what, name) }
