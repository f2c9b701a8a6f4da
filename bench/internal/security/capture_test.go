package security

import (
	"testing"

	"golang.org/x/sys/unix"
)

// A packet may carry any part of a record. The search must find all but the shortest parts.
func TestSearchFindsAnyPartOfARecord(t *testing.T) {
	record := markedRecord(128)
	for _, protocol := range []byte{unix.IPPROTO_UDP, unix.IPPROTO_TCP} {
		header := make([]byte, 42)
		header[12], header[23] = 0x08, protocol
		var c captured
		c.add(header)
		for from := range len(marker) {
			c.add(append(header, record[from:][:2*len(marker)-1]...))
		}
		all := int64(len(marker))
		want := captured{packets: all + 1, bytes: c.bytes, udp: all + 1, markedUDP: all}
		if protocol == unix.IPPROTO_TCP {
			want = captured{packets: all + 1, bytes: c.bytes, tcp: all + 1, markedOther: all}
		}
		if c != want {
			t.Errorf("protocol %d: counted %+v, want %+v", protocol, c, want)
		}
	}
}
