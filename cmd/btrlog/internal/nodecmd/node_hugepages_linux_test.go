package nodecmd

import (
	"slices"
	"testing"
)

func TestHugePagesStayInsideTheirMapping(t *testing.T) {
	const maps = "00400000-00951000 r-xp 00000000 fe:00 17 /usr/bin/btrlog\n" +
		"00951000-00e00000 r--p 00551000 fe:00 17 /usr/bin/btrlog\n" +
		"00e00000-00e10000 rw-p 00000000 00:00 0\n"
	for address, want := range map[uintptr][]uintptr{
		0x950fff: {0x400000, 0x600000}, 0x951000: {0xa00000, 0xc00000}, 0xe00000: nil, 0xf00000: nil,
	} {
		if got := hugePagesAround(maps, address); !slices.Equal(got, want) {
			t.Errorf("around %x lie %x, want %x", address, got, want)
		}
	}
}
