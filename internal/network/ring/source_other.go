//go:build !linux

package ring

// control is empty, because other systems choose the source of every datagram themselves.
type control struct{}

func (*control) bytes() []byte               { return nil }
func (*control) destination(int) Addr        { return Addr{} }
func (*control) setSource(Addr, bool) []byte { return nil }

func reportDestinations(uintptr, bool) error { return nil }
