//go:build btrlog_synctest

package mount

import "time"

// This file fits the package to the simulated clock of testing/synctest.

func init() {
	bootClock = func() time.Duration { return time.Duration(time.Now().UnixNano()) }

	// The coders have channels. One that is made under one such clock fails under the next.
	_, _ = decompressor().DecodeAll(compressor().EncodeAll([]byte("warm"), nil), nil) // it cannot fail
}
