//go:build !linux || !(amd64 || arm64) || btrlog_portable

package ring

// What the tests of streams ask of both kinds of socket.

func (t *streams) number() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.byAddr)
}

// holds returns how many bytes are held for packets.
func (t *streams) holds() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.held
}

// incomplete reports whether a part of a packet has arrived.
func (t *streams) incomplete() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, st := range t.byAddr {
		if st.since.Load() != 0 {
			return true
		}
	}
	return false
}
