package read

import (
	"testing"

	"github.com/btrlog/btrlog/internal/protocol"
)

func TestAShortScanGetsASmallChunk(t *testing.T) {
	for _, c := range []struct {
		first   int
		records protocol.LSN
		want    int
	}{
		{first: 100, records: 1, want: 100},
		{first: 100, records: 16, want: 1600},
		{first: 1, records: protocol.MaxLSN, want: chunkBytes},
		{first: 4 * chunkBytes, records: protocol.MaxLSN, want: 4 * chunkBytes},
	} {
		if got := coldChunkSize(c.first, c.records); got != c.want {
			t.Errorf("%d records of %d bytes get %d bytes, want %d", c.records, c.first, got, c.want)
		}
	}
}
