package cli

// cloud describes the URL syntax of a cloud object store.
type cloud struct {
	bucket string // the provider's word for a bucket
	form   string // an example URL
}

// clouds maps URL schemes to cloud stores. The backends validate the rest of the URL.
var clouds = map[string]cloud{
	"s3": {"bucket", "s3://bucket/prefix"},
	"gs": {"bucket", "gs://bucket/prefix"},
	"az": {"container", "az://container/prefix?account=name"},
}

// otherNames maps the URL schemes of other tools to ours, for error messages.
var otherNames = map[string]string{
	"gcs":    "gs",
	"azure":  "az",
	"azblob": "az",
	"abfs":   "az",
	"abfss":  "az",
	"s3a":    "s3",
	"s3n":    "s3",
}

// LeftOut maps the scheme of each excluded backend to the build tag that excludes it. The tags
// exist because the SDKs are large: Google's pulls in gRPC, which makes up half of the binary.
var LeftOut = map[string]string{}

// OtherBackends has the schemes of further backends that this build has registered with objstore.
var OtherBackends = map[string]bool{}

// storeForms ends a message about a store's URL.
const storeForms = "a store is s3://bucket/prefix, gs://bucket/prefix or az://container/prefix, " +
	"or a directory that all nodes share such as file:///var/lib/btrlog/store"
