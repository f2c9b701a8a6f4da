package auth

import "testing"

// Other issuers do not refuse such a prefix, so the nodes must.
func TestNoPrefixReachesTheCatalog(t *testing.T) {
	limited := Identity{Grant: Grant{Prefix: "k", Ops: AnyOnLog}}
	if limited.Require(Append, "kafka-catalog") == nil || limited.Allows(Read, "kafka-catalog") {
		t.Error("a prefix reaches the catalog")
	}
	if err := limited.Require(Append, "kitchen"); err != nil {
		t.Error(err)
	}
	gateway := Identity{Grant: Grant{Ops: GatewayOps}}
	if err := gateway.Require(Append, "kafka-catalog"); err != nil {
		t.Error(err)
	}
}
