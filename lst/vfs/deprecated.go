package vfs

// PlainReadier is a [Readier] with one unit, whether or not appends are synced.
//
// Deprecated: Implement Readier.
type PlainReadier interface {
	// ReadyBytes returns how many bytes to zero at a time, a power of two, or 0 for none.
	ReadyBytes() int
	// Ready is the same as in Readier.
	Ready(off int64, n int) error
}

type plainReadier struct{ PlainReadier }

func (p plainReadier) ReadyBytes(bool) int { return p.PlainReadier.ReadyBytes() }

// ReadierOf returns f as a Readier, if it is one or a [PlainReadier].
func ReadierOf(f File) (Readier, bool) {
	if p, ok := f.(PlainReadier); ok {
		return plainReadier{p}, true
	}
	r, ok := f.(Readier)
	return r, ok
}
