//go:build !linux

package doctor

import (
	"context"
	"errors"
	"net"
)

// Examine reports that it cannot examine this system.
func (Host) Examine(context.Context) []Finding {
	return []Finding{Found(Unchecked, "host", "a host can be examined only on Linux")}
}

func forbidFragments(*net.UDPConn, bool) error {
	return errors.New("the MTU can be measured only on Linux")
}
