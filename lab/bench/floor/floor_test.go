package floor

import "testing"

func TestDatagrams(t *testing.T) {
	for _, x := range []struct{ record, payload, count, total int }{
		{1, 1472, 1, 33},
		{128, 1472, 1, 160},
		{1440, 1472, 1, 1472},
		{1441, 1472, 2, 1505},
		{2000, 1472, 2, 2064},
		{8192, 1472, 6, 8384},
		{65000, 65507, 1, 65032},
		{64000, 1472, 45, 65440},
		{65000, 1472, 0, 0}, // the heads of all datagrams are too much
		{1 << 20, 65507, 0, 0},
	} {
		if count, total := datagrams(x.record, x.payload); count != x.count || total != x.total {
			t.Errorf("%d bytes at %d: %d datagrams of %d bytes, must be %d of %d",
				x.record, x.payload, count, total, x.count, x.total)
		}
	}
}

func TestHead(t *testing.T) {
	b := make([]byte, headBytes)
	h := head{round: 1 << 40, record: 1 << 20, total: 1<<20 + 32, port: 65535}
	h.put(b)
	if got := headOf(b); got != h {
		t.Errorf("%+v", got)
	}
}
