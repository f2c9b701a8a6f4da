package auth

import "strings"

const (
	// DefaultGatewayName is the name of Kafka's gateways, unless they were given another.
	DefaultGatewayName = "kafka"
	// CatalogSuffix follows the gateways' name in the name of their catalog. Whoever may append to
	// that log decides who their users are.
	CatalogSuffix = "-catalog"
	// DefaultCatalog is the catalog of gateways with the default name. No prefix covers it.
	DefaultCatalog = DefaultGatewayName + CatalogSuffix
	// GatewayMark is the kind in the marks of the gateways' logs.
	GatewayMark = "kafka"

	topicIDDigits = 32
)

// GatewayOf returns the name of the gateways whose catalog would be the given log, or false if no
// catalog can have that name.
func GatewayOf(log string) (name string, ok bool) {
	name, ok = strings.CutSuffix(log, CatalogSuffix)
	return name, ok && CheckLabel("name", name) == nil
}

// ReachesGateways reports whether the holder may use those logs of Kafka's gateways that its grant
// covers. Any other holder has to go through a gateway, which applies the ACLs.
func (id *Identity) ReachesGateways() bool { return id.Node || id.Gateway || id.Has(Mirror) }

// GatewayStem reports whether gateways could give a log this name; see
// integrations/kafka/FORMAT.md. The stem is the name of those gateways. If hasTenant is set, a
// hyphen and a tenant may follow it. The function does not allocate.
func GatewayStem(log string) (stem string, hasTenant, ok bool) {
	stem, last := cutLastWord(log)
	switch {
	case stem == "" || strings.Contains(log, "."):
		return "", false, false
	case last == CatalogSuffix[1:] || last == "transactions":
		return stem, false, true
	case last == "" || strings.Trim(last, "0123456789") != "":
		return "", false, false
	}
	stem, last = cutLastWord(stem)
	isTopic := len(last) == topicIDDigits && strings.Trim(last, "0123456789abcdef") == ""
	return stem, isTopic, stem != "" && (isTopic || last == "groups" || last == "gateway")
}

func cutLastWord(name string) (before, word string) {
	hyphen := strings.LastIndexByte(name, '-')
	return name[:max(hyphen, 0)], name[hyphen+1:]
}
