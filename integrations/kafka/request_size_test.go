package kafka

import (
	"encoding/binary"
	"errors"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestSizeRefusalsNameTheirCause(t *testing.T) {
	for _, c := range []struct {
		start     string
		anonymous bool
		want      string // empty if the request is accepted
	}{
		{start: "\x06\x40\x00\x00\x00\x00"},
		{start: "\x06\x40\x00\x01\x00\x00", want: "the limit is 100 MiB"},
		{start: "\x00\x20\x00\x01\x00\x03", want: "Metadata request has 2097153 bytes, and the limit is 2 MiB"},
		{start: "\x00\x20\x00\x00\x00\x00", anonymous: true, want: "before the login"},
		{start: "\x16\x03\x01\x00\xf1\x01", want: "expects TLS"},
		{start: "GET / ", want: "another protocol"},
	} {
		start := []byte(c.start)
		size := binary.BigEndian.Uint32(start)
		key := binary.BigEndian.Uint16(start[4:])
		err := checkSize(int64(size), kmsg.Key(key), c.anonymous)
		if c.want == "" {
			if err != nil {
				t.Errorf("a request that begins with %q got %v, want it accepted", c.start, err)
			}
		} else if !errors.Is(err, errRefused) || !strings.Contains(err.Error(), c.want) {
			t.Errorf("a request that begins with %q got %v, want a refusal that says %q", c.start, err, c.want)
		}
	}
}
