//go:build !amd64 && !arm64

package lst

import "unsafe"

func prefetch(unsafe.Pointer) {}

func prefetchBoth(unsafe.Pointer, uintptr) {}

func pause() {}
