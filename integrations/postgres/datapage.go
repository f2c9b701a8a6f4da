package postgres

import "encoding/binary"

// dataPage is one block of a table, an index or one of their maps. Its layout and its checksum are
// those of PostgreSQL's bufpage.h and checksum_impl.h.
type dataPage []byte

const (
	pageChecksumOffset = 8
	pageUpperOffset    = 14
	pageHeaderBytes    = 24

	checksumPrime = 16777619
	// checksumRounds of zeros follow the page, to mix its last words.
	checksumRounds = 2
)

// checksumSeeds start the independent sums among which a page's words are dealt in turn.
var checksumSeeds = [...]uint32{
	0x5b1f36e9, 0xb8525960, 0x02ab50aa, 0x1de66d2a, 0x79ff467a, 0x9bb9f8a3, 0x217e7cd2, 0x83e13d2c,
	0xf8d4474f, 0xe39eb970, 0x42c6ae16, 0x993216fa, 0x7b093b5d, 0x98daff3c, 0xf718902a, 0x0b1c9cdb,
	0xe58f764b, 0x187636bc, 0x5d7b3bb1, 0xe73de7de, 0x92bec979, 0xcca6c0b2, 0x304a0979, 0x85aa43d4,
	0x783125bb, 0x6ca8eaa2, 0xe407eac6, 0x4b5cfc3e, 0x9fbf8c76, 0x15ca20be, 0xf2ca9fd3, 0x959bd756,
}

// isNew reports whether the server has never used the page. Such a page must stay all zeros.
func (p dataPage) isNew() bool { return binary.NativeEndian.Uint16(p[pageUpperOffset:]) == 0 }

// clearContent keeps only the header.
func (p dataPage) clearContent() { clear(p[pageHeaderBytes:]) }

// setChecksum takes the page's number within its relation.
func (p dataPage) setChecksum(block uint32) {
	order := binary.NativeEndian
	order.PutUint16(p[pageChecksumOffset:], 0)

	sums := checksumSeeds
	words := len(p) / 4
	for i := range words + checksumRounds*len(sums) {
		mixed := sums[i%len(sums)]
		if i < words {
			mixed ^= order.Uint32(p[4*i:])
		}
		sums[i%len(sums)] = mixed*checksumPrime ^ mixed>>17
	}

	folded := block
	for _, sum := range sums {
		folded ^= sum
	}
	order.PutUint16(p[pageChecksumOffset:], uint16(folded%0xffff+1))
}
