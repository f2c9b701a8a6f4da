//go:build !linux || !(amd64 || arm64)

package vfs

import (
	"errors"
	"fmt"
)

// NewURing returns a Queue that uses io_uring, which needs Linux on amd64 or arm64.
func NewURing(FS, int) (Queue, error) {
	return nil, fmt.Errorf("vfs: io_uring on this system: %w", errors.ErrUnsupported)
}
