// Package stores links what the library needs to read object stores. The cloud SDKs would make it
// several times larger, so they need the build tag "clouds". Without them, the nodes reach the
// store.
package stores

import _ "github.com/btrlog/btrlog/compress/zstd" // archives may be compressed
