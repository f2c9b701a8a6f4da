package auth

import "fmt"

// Require returns a refusal that names what is missing, unless the identity may perform all of ops
// on the named log.
func (id *Identity) Require(ops Ops, log string) error {
	if !id.Covers(log) {
		if log == DefaultCatalog {
			return id.Forbid(fmt.Sprintf("use log %q, which has Kafka's users and needs a credential without a "+
				"tenant or a prefix", log))
		}
		return id.Forbid(fmt.Sprintf("use log %q", log))
	}
	var missing Ops
	for i := range opNames {
		if op := Ops(1) << i; ops&op != 0 && !id.Has(op) {
			missing |= op
		}
	}
	switch {
	case missing == 0:
		return nil
	case missing&(missing-1) == 0:
		return id.Forbid(fmt.Sprintf("use the operation %v on log %q", missing, log))
	}
	return id.Forbid(fmt.Sprintf("use the operations %v on log %q", missing, log))
}

// AsClient returns the identity as it applies to writes through a node. Nodes write to the store
// directly, and a stolen node certificate must not be able to fence writers through another node.
func (id *Identity) AsClient() *Identity {
	if !id.Node {
		return id
	}
	reader := *id
	reader.Ops &^= Append
	return &reader
}

// Stated returns the holder and the grant that the credential itself states, without verifying it.
// It returns nil for a token of another issuer, whose grant only the nodes know.
func (m *Material) Stated() *Identity {
	if m.Token != "" {
		t, err := ParseToken(m.Token)
		if err != nil || t.Claims.Issuer != ownIssuer || t.Claims.Grant == nil {
			return nil
		}
		return &Identity{Grant: *t.Claims.Grant, Subject: t.Claims.Subject, Kind: Token, ID: t.ID()}
	}
	if m.Certificate == nil || m.Certificate.Leaf == nil {
		return nil
	}
	id, err := IdentityOf(m.Certificate.Leaf)
	if err != nil {
		return nil
	}
	return id
}
