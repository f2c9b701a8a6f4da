package auth

import (
	"errors"
	"fmt"
	"strings"
)

// A node sends a refusal as text alone. This file is the only place that reads such text. Nodes and
// clients of different releases meet during an upgrade, so these phrases must not change.
const (
	saysRevoked  = " revoked"
	saysDisabled = " is disabled"
	saysAtLimit  = "has reached its limit"
	// certificateExpired is the wording of crypto/x509.
	certificateExpired = "x509: certificate has expired"
)

// ErrByPolicy is matched by a refusal whose cause is the cluster's policy: a revocation, a disabled
// tenant or a tenant's limit. The credential itself does not show such a cause.
var ErrByPolicy = errors.New("refused by the cluster's policy")

// RefuseAtLogLimit returns the refusal for a tenant that may create no more logs.
func RefuseAtLogLimit(tenant string, limit int64) error {
	return Refuse(Forbidden, "tenant %q "+saysAtLimit+" of %d logs; "+
		"Kafka's partitions count too; delete one, or raise the limit with 'btrlog tenant set'", tenant, limit)
}

// ReadRefusal takes the reason that a node has sent. The result has the same text, and also matches
// ErrByPolicy if that is the cause.
func ReadRefusal(reason error) error {
	if reason == nil {
		return nil
	}
	for _, phrase := range []string{saysRevoked, saysDisabled, saysAtLimit} {
		if strings.Contains(reason.Error(), phrase) {
			return ByPolicy(reason)
		}
	}
	return reason
}

// ByPolicy returns an error that has the text of err, and matches both err and ErrByPolicy.
func ByPolicy(err error) error { return policyError{err} }

type policyError struct{ error }

func (e policyError) Unwrap() error      { return e.error }
func (policyError) Is(target error) bool { return target == ErrByPolicy }

// ReadPeerProblem takes a node's report of why its heartbeat to a peer has failed. If the peer's
// credential is the cause, it returns Revoked or Expired. The report may also be about the node's
// own credential, so the peer's name must be in it.
func ReadPeerProblem(problem, peer string) (_ Reason, found bool) {
	subject := fmt.Sprintf("of %q ", peer)
	switch {
	case strings.Contains(problem, subject+"was"+saysRevoked):
		return Revoked, true
	case strings.Contains(problem, subject+"expired"), strings.Contains(problem, certificateExpired):
		return Expired, true
	}
	return 0, false
}
