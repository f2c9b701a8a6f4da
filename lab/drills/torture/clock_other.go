//go:build linux && !amd64

package main

import (
	"errors"
	"time"
)

// clockMoves is false because the vDSO patch exists only for amd64. Schedules omit clock jumps.
const clockMoves = false

type wallClock struct{}

func patchClock(int) (*wallClock, error) { return nil, errors.ErrUnsupported }

func (*wallClock) set(time.Duration) error { return errors.ErrUnsupported }
