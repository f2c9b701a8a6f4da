package own

import (
	"encoding/hex"
	"errors"
	"slices"
	"testing"
)

// These bytes are stored in logs, so every later release must read them.
func TestRecordsOfASetKeepTheirFormat(t *testing.T) {
	const golden = "04" + "0000000000000107" + "0002" + "0000000000000001" + "00000000000000ff" + "6162"
	logs := roster{1, 0xff}
	stored := logs.encode(checkpointRecord, 0x107, []byte("ab"))
	if got := hex.EncodeToString(stored); got != golden {
		t.Fatalf("a checkpoint is stored as %s, want %s", got, golden)
	}
	r, err := decodeSetRecord(stored)
	if err != nil || r.through != 0x107 || !slices.Equal(r.roster, logs) || string(r.data) != "ab" {
		t.Errorf("it is read as %+v, %v", r, err)
	}

	for size := range len(stored) - len("ab") {
		if _, err := decodeSetRecord(stored[:size]); !errors.Is(err, errNoSetRecord) {
			t.Errorf("its first %d bytes give %v", size, err)
		}
	}
	for first, want := range map[byte]recordKind{1: dataRecord, 2: fillerRecord, 3: takeoverRecord, 5: 0} {
		stored[0] = first
		if r, err := decodeSetRecord(stored); (err != nil) != (want == 0) || err == nil && r.kind != want {
			t.Errorf("the first byte %d gives the kind %d, %v", first, r.kind, err)
		}
	}
}
