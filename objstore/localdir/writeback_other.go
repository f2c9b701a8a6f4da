//go:build !linux || !(amd64 || arm64)

package localdir

import "os"

// writeBack does nothing on this platform. The final fsync writes all the data.
func writeBack(*os.File, int64, int64) error { return nil }
