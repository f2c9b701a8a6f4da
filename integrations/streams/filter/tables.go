package filter

import (
	"bytes"
	"encoding/binary"
	"errors"
	"slices"
)

const (
	tableSection    = 4
	maxTables       = 4
	maxTableEntries = 1 << 18

	// These are the two types that a table's entries can have.
	funcRef   = 0x70
	externRef = 0x6f
)

// boundTables gives each table of a module a maximum. The runtime limits only linear memory, and a
// module could take gigabytes by growing a table.
func boundTables(wasm []byte) ([]byte, error) {
	rest, ok := bytes.CutPrefix(wasm, []byte("\x00asm\x01\x00\x00\x00"))
	number := func(b *[]byte) uint64 {
		v, n := binary.Uvarint(*b)
		*b = (*b)[max(n, 0):]
		ok = ok && n > 0
		return v
	}
	for ok && len(rest) > 0 {
		before := wasm[:len(wasm)-len(rest)]
		id := number(&rest)
		size := number(&rest)
		ok = ok && size <= uint64(len(rest))
		if !ok {
			break
		}
		section := rest[:size]
		rest = rest[size:]
		if id != tableSection {
			continue
		}
		count := number(&section)
		bounded := binary.AppendUvarint(nil, count)
		for range count {
			kind := number(&section)
			hasMax := number(&section)
			least := number(&section)
			most := uint64(maxTableEntries)
			if hasMax != 0 {
				most = min(most, number(&section))
			}
			if !ok || count > maxTables || least > most || kind != funcRef && kind != externRef {
				return nil, errors.New("its tables are malformed or too large")
			}
			bounded = append(bounded, byte(kind), 1) // the 1 says that a maximum follows
			bounded = binary.AppendUvarint(bounded, least)
			bounded = binary.AppendUvarint(bounded, most)
		}
		// So few tables take less than 128 bytes, so the section's size is one byte.
		wasm = slices.Concat(before, []byte{tableSection, byte(len(bounded))}, bounded, rest)
	}
	if !ok {
		return nil, errors.New("it is not a WebAssembly module")
	}
	return wasm, nil
}
