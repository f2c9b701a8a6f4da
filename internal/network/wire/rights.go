package wire

const (
	// RightsPath is the HTTP path at which a node tells callers who they are and what they may do,
	// as the JSON of an auth.Identity. It is null for a caller without credentials.
	RightsPath = "/btrlog/v1/rights"
	// ReportPath accepts a POST with the JSON of an audit.Event about Kafka's gateways.
	ReportPath = "/btrlog/v1/audit/kafka"
)
