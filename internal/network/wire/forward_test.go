package wire

import (
	"bytes"
	"encoding/hex"
	"reflect"
	"testing"
)

func TestPrefixes(t *testing.T) {
	packet, voucher := bytes.Repeat([]byte{7}, HeaderBytes), bytes.Repeat([]byte{0xAB}, VoucherBytes)
	type prefix interface {
		Append([]byte) []byte
		Cut([]byte) []byte
	}
	for _, c := range []struct {
		in, out prefix
		golden  string
	}{
		{&Crossing{ReplyPort: 0x1234}, &Crossing{}, "f1003412"},
		{&Crossing{1, 2, [3]Peer{{3, 4, []byte{}}, {5, 6, []byte{}}}}, &Crossing{},
			"f1020100" + "03000000000000000400" + "05000000000000000600"},
		{&Crossing{1, 1, [3]Peer{{3, 4, voucher}}}, &Crossing{},
			"f1810100" + "03000000000000000400" + hex.EncodeToString(voucher)},
		{&Forwarded{ReplyPort: 1, Host: [16]byte{15: 9}}, &Forwarded{},
			"f2000100" + "00000000000000000000000000000009"},
		{&Forwarded{ReplyPort: 1, Voucher: voucher}, &Forwarded{}, "f2800100" + hex.EncodeToString(voucher)},
	} {
		data := c.in.Append(nil)
		if got := hex.EncodeToString(data); got != c.golden {
			t.Errorf("%+v is encoded as %s, want %s", c.in, got, c.golden)
		}
		data = append(data, packet...)
		if got := c.out.Cut(data); !bytes.Equal(got, packet) || !reflect.DeepEqual(c.in, c.out) {
			t.Errorf("%+v is decoded as %+v before %x", c.in, c.out, got)
		}
		for n := range data {
			if c.out.Cut(data[:n]) != nil {
				t.Errorf("%+v is accepted with %d of %d bytes", c.in, n, len(data))
			}
		}
		if data[1] |= 4; c.out.Cut(append(data, make([]byte, 1000)...)) != nil {
			t.Errorf("%+v is accepted with flags %#x", c.in, data[1])
		}
	}
}
