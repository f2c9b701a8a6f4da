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
		id, size := number(&rest), number(&rest)
		if ok = ok && size <= uint64(len(rest)); !ok {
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
			if !ok || count > maxTables || least > most || kind != 0x70 && kind != 0x6f {
				return nil, errors.New("its tables are malformed or too large")
			}
			bounded = binary.AppendUvarint(binary.AppendUvarint(append(bounded, byte(kind), 1), least), most)
		}
		wasm = slices.Concat(before, []byte{tableSection, byte(len(bounded))}, bounded, rest)
	}
	if !ok {
		return nil, errors.New("it is not a WebAssembly module")
	}
	return wasm, nil
}
