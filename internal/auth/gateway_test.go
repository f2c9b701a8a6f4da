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

func TestGatewayStem(t *testing.T) {
	const topic = "0123456789abcdef0123456789abcdef"
	for log, want := range map[string]string{
		"kafka-catalog": "kafka", "a-b-transactions": "a-b", "k-groups-11": "k", "k-gateway-7": "k",
		"k-" + topic + "-0": "k*", "k-acme-" + topic + "-12": "k-acme*",
		"catalog": "", "-catalog": "", "acme.k-catalog": "", "orders-7": "", "groups-1": "", "k-groups-": "",
		"k-groups-1x": "", topic + "-0": "", "k-" + topic[1:] + "-0": "", "": "",
	} {
		got, hasTenant, ok := GatewayStem(log)
		if hasTenant {
			got += "*"
		}
		if ok != (want != "") || ok && got != want {
			t.Errorf("GatewayStem(%q) is %q, %t; want %q", log, got, ok, want)
		}
	}
}
