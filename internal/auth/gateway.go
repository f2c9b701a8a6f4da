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
)

// GatewayOf returns the name of the gateways whose catalog would be the given log, or false if no
// catalog can have that name.
func GatewayOf(log string) (name string, ok bool) {
	name, ok = strings.CutSuffix(log, CatalogSuffix)
	return name, ok && CheckLabel("name", name) == nil
}
