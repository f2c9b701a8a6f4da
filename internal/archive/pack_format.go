package archive

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/btrlog/btrlog/internal/protocol"
)

// A pack stores ranges of many logs in one object, so that ten thousand idle logs do not cost ten
// thousand PUTs a minute. Each member is a complete segment object. The members are followed by a
// directory, sorted by log. See docs/format/ARCHIVE.md for the layout.
//
//   - A pack's name determines every record and its position (AP1). The name contains a hash of the
//     directory, which contains each member's hash (AR1).
//   - All members are of kind Committed (AP2). The listing and the directory are therefore enough
//     to prove that the records are committed (AR3).
//   - A pack is never replaced (AP3). A merge writes new packs of a higher level, and the last one
//     names the sources. The sources are deleted once that pack appears in every listing and their
//     records have been read from later packs (AD2). Listings go from low to high levels, so a
//     reader that misses a deleted source finds the replacement later in the same listing.
//   - A member contains consecutive LSNs of one label (AP4). Unlike a standalone object (AR5), a
//     merged member may span several segments.

const (
	packFormatV1  = 1 // no member is compressed
	packFormatV2  = 2 // directory entries add the compression and the uncompressed size
	packHeadMagic = "BTRLGPCK"
	packTailMagic = "BTRLGPKE"
	packHeadBytes = 16
	memberBytes   = 72
	packTailBytes = 56
	// blockMembers is the number of directory entries per checksummed block. A lookup reads at
	// least one block.
	blockMembers = 64
	// MaxPackBytes is the size at which a pack is closed. The last member may extend past this
	// size.
	MaxPackBytes = 16 << 20
	// maxPackMembers bounds the directory of one pack to 18 MiB.
	maxPackMembers = 1 << 18
	// maxPackSources limits the number of sources that a pack can name.
	maxPackSources = 2 * mergeFan
	// maxPackObject is the largest possible pack in bytes. It limits allocations that are based on
	// untrusted sizes.
	maxPackObject = MaxPackBytes + MaxContentBytes + maxPackMembers*(memberBytes+1) + 1<<20
)

// Version 2 entries have 32-bit offsets.
const _ = uint32(maxPackObject)

// packKey names a pack:
//
//	<root>/pack/<level 2 hex>/<min log 16 hex>-<max log 16 hex>-<members 8 hex>-<hash 32 hex>
//
// The level counts how many times the contents have been merged. The range of log ids lets a reader
// skip most packs.
type packKey struct {
	level   uint8
	lowest  protocol.LogID
	highest protocol.LogID
	members uint32
	hash    [HashBytes]byte
}

const packNameBytes = 2 + 1 + 16 + 1 + 16 + 1 + 8 + 1 + 2*HashBytes

func (k packKey) name() string {
	return fmt.Sprintf("%02x/%016x-%016x-%08x-%x", k.level, uint64(k.lowest), uint64(k.highest), k.members, k.hash)
}

// packPrefix returns the common prefix of all pack keys.
func (a *Archive) packPrefix() string { return strings.TrimSuffix(a.prefix, SegmentDir) + PackDir }

func (a *Archive) packName(k packKey) string { return a.packPrefix() + k.name() }

// parsePackName is the strict inverse of packName.
func (a *Archive) parsePackName(s string) (packKey, error) {
	bad := func(what string) (packKey, error) {
		return packKey{}, fmt.Errorf("archive: %q is not a pack name: %s", s, what)
	}
	n, ok := strings.CutPrefix(s, a.packPrefix())
	switch {
	case !ok:
		return bad("prefix")
	case len(n) != packNameBytes:
		return bad(fmt.Sprintf("%d bytes, not %d", len(n), packNameBytes))
	case n[2] != '/' || n[19] != '-' || n[36] != '-' || n[45] != '-':
		return bad("separators")
	case !lowerHex(n[:2]) || !lowerHex(n[37:45]) || !lowerHex(n[46:]):
		return bad("numbers are lower-case hexadecimal digits")
	}
	level, _ := strconv.ParseUint(n[:2], 16, 8)
	lowest, ok1 := parseHex16(n[3:19])
	highest, ok2 := parseHex16(n[20:36])
	members, _ := strconv.ParseUint(n[37:45], 16, 32)
	k := packKey{
		level:   uint8(level),
		lowest:  protocol.LogID(lowest),
		highest: protocol.LogID(highest),
		members: uint32(members),
	}
	if _, err := hex.Decode(k.hash[:], []byte(n[46:])); err != nil || !ok1 || !ok2 {
		return bad("numbers are lower-case hexadecimal digits")
	}
	if k.lowest == 0 || k.lowest > k.highest || k.members == 0 || k.members > maxPackMembers {
		return bad("logs or members out of range")
	}
	return k, nil
}

// member is one entry of a pack's directory: the segment object that the pack holds at [offset,
// offset+size).
type member struct {
	key    Key
	offset int64
	size   int64
	// since holds the time when the records were first stored, in Unix seconds, for retention by
	// age. It is 0 in an unmerged pack, where the pack's own timestamp applies.
	since int64
	// compression and content give the member's algorithm and the uncompressed size of its record
	// block. Both are 0 in a version 1 pack.
	compression Compression
	content     int64
}

// plainBytes estimates the member's uncompressed size.
func (m *member) plainBytes() int64 { return max(m.size, m.content) }

func (m *member) append(b []byte, version uint16) []byte {
	le := binary.LittleEndian
	for _, v := range [...]uint64{uint64(m.key.Log), uint64(m.key.Label), uint64(m.key.First), uint64(m.key.Last)} {
		b = le.AppendUint64(b, v)
	}
	b = le.AppendUint32(b, uint32(m.offset))
	if version == packFormatV1 {
		b = le.AppendUint32(b, 0) // the upper half of the offset
	} else {
		b = le.AppendUint32(b, uint32(m.content))
	}
	b = le.AppendUint32(b, uint32(m.size))
	b = append(b, byte(m.key.Kind), byte(m.compression), 0, 0)
	b = le.AppendUint64(b, uint64(m.since))
	return append(b, m.key.Hash[:]...)
}

func parseMember(b []byte, end int64, version uint16) (member, error) {
	le := binary.LittleEndian
	m := member{
		key: Key{
			Log:   protocol.LogID(le.Uint64(b)),
			Label: protocol.Epoch(le.Uint64(b[8:])),
			First: protocol.LSN(le.Uint64(b[16:])),
			Last:  protocol.LSN(le.Uint64(b[24:])),
			Kind:  Kind(b[44]),
		},
		offset:      int64(le.Uint64(b[32:])),
		size:        int64(le.Uint32(b[40:])),
		since:       int64(le.Uint64(b[48:])),
		compression: Compression(b[45]),
	}
	if version != packFormatV1 {
		m.offset, m.content = int64(le.Uint32(b[32:])), int64(le.Uint32(b[36:]))
	}
	copy(m.key.Hash[:], b[56:])
	k := &m.key
	switch {
	case k.Log == 0 || k.Label == 0 || k.First == 0 || k.First > k.Last || k.Last > protocol.MaxLSN ||
		k.Kind != Committed || b[46]|b[47] != 0 ||
		version == packFormatV1 && m.compression != NoCompression || m.content > MaxContentBytes:
		return m, damage("directory", "entry out of range")
	case m.size < minObjectBytes || m.offset < packHeadBytes || m.offset > end-m.size || m.since < 0:
		return m, damage("directory", "entry lies outside of the pack")
	}
	return m, nil
}

// compareMembers is the order of a directory.
func compareMembers(a, b *member) int { return compareKeys(a.key, b.key) }

// packBuilder builds one pack. Members must be added in directory order.
type packBuilder struct {
	limit   int // where a pack is cut, in bytes
	level   uint8
	body    []byte // header and members
	members []member
	sources [][HashBytes]byte // the packs that this one and those before it replace
}

func (p *packBuilder) begin(buf []byte, level uint8) {
	p.level, p.members, p.sources = level, p.members[:0], nil
	p.body = append(buf[:0], packHeadMagic...)
	p.body = append(p.body, make([]byte, packHeadBytes-len(p.body))...) // the version is filled in at the end
}

// version returns the lowest format version that can represent the members.
func (p *packBuilder) version() uint16 {
	for i := range p.members {
		if p.members[i].compression != NoCompression {
			return packFormatV2
		}
	}
	return packFormatV1
}

// added records that the object k has been appended at the given offset.
func (p *packBuilder) added(k Key, offset int, since int64, c Compression, content int64) {
	p.members = append(p.members, member{
		key:         k,
		offset:      int64(offset),
		size:        int64(len(p.body) - offset),
		since:       since,
		compression: c,
		content:     content,
	})
}

func (p *packBuilder) full() bool {
	return len(p.body) >= p.limit || len(p.members) == maxPackMembers
}

// finish appends the directory and trailer, and returns the pack's body and key.
func (p *packBuilder) finish() ([]byte, packKey) {
	le := binary.LittleEndian
	at, version := len(p.body), p.version()
	le.PutUint16(p.body[len(packHeadMagic):], version)
	k := packKey{
		level:   p.level,
		lowest:  p.members[0].key.Log,
		highest: p.members[len(p.members)-1].key.Log,
		members: uint32(len(p.members)),
	}
	sum := sha256.New()
	var fences []byte
	for block := range slices.Chunk(p.members, blockMembers) {
		from := len(p.body)
		for i := range block {
			p.body = block[i].append(p.body, version)
		}
		sum.Write(p.body[from:])
		p.body = le.AppendUint32(p.body, crc(p.body[from:]))
		fences = le.AppendUint64(fences, uint64(block[0].key.Log))
	}
	from := len(p.body)
	for _, s := range p.sources {
		p.body = append(p.body, s[:]...)
	}
	sum.Write(p.body[from:])
	copy(k.hash[:], sum.Sum(nil))
	p.body = append(p.body, fences...)
	p.body = append(p.body, k.hash[:]...)
	for _, v := range [...]int{len(p.members), len(fences) / 8, len(p.sources), 0} {
		p.body = le.AppendUint32(p.body, uint32(v))
	}
	p.body = le.AppendUint64(p.body, uint64(at))
	p.body = le.AppendUint32(p.body, crc(p.body[from:]))
	p.body = le.AppendUint16(p.body, version)
	p.body = append(p.body, 0, 0)
	p.body = append(p.body, packTailMagic...)
	return p.body, k
}

// packTail is the parsed end of a pack.
type packTail struct {
	version   uint16
	directory int64 // offset of the first block
	members   int
	fences    []protocol.LogID // the first log id in each block
	sources   [][HashBytes]byte
}

// packTailSize returns the combined size of a pack's sources, fences and trailer.
func packTailSize(b []byte, k packKey, size int64) (int64, error) {
	le := binary.LittleEndian
	if len(b) < packTailBytes {
		return 0, damage("trailer", "pack is cut short")
	}
	b = b[len(b)-packTailBytes:]
	if string(b[48:]) != packTailMagic {
		return 0, damage("trailer", "no pack trailer")
	}
	if v := le.Uint16(b[44:]); v != packFormatV1 && v != packFormatV2 {
		return 0, versionError(v, packFormatV2)
	}
	members, blocks, sources, at := le.Uint32(b[16:]), le.Uint32(b[20:]), le.Uint32(b[24:]), int64(le.Uint64(b[32:]))
	switch {
	case [HashBytes]byte(b[:HashBytes]) != k.hash || members != k.members:
		return 0, damage("trailer", "belongs to another pack")
	case blocks != (members+blockMembers-1)/blockMembers || sources > maxPackSources || at < packHeadBytes ||
		at > size || b[28]|b[29]|b[30]|b[31]|b[46]|b[47] != 0 ||
		at+int64(members)*memberBytes+int64(blocks)*(4+8)+int64(sources)*HashBytes+packTailBytes != size:
		return 0, damage("trailer", "lengths do not add up to the size of the pack")
	}
	return int64(sources)*HashBytes + int64(blocks)*8 + packTailBytes, nil
}

// parsePackTail parses exactly packTailSize bytes.
func parsePackTail(b []byte) (*packTail, error) {
	le := binary.LittleEndian
	end := b[len(b)-packTailBytes:]
	if crc(b[:len(b)-packTailBytes+40]) != le.Uint32(end[40:]) {
		return nil, damage("trailer", "checksum")
	}
	t := &packTail{
		version:   le.Uint16(end[44:]),
		directory: int64(le.Uint64(end[32:])),
		members:   int(le.Uint32(end[16:])),
	}
	f := b[:len(b)-packTailBytes]
	for range le.Uint32(end[24:]) {
		t.sources = append(t.sources, [HashBytes]byte(f))
		f = f[HashBytes:]
	}
	for ; len(f) > 0; f = f[8:] {
		t.fences = append(t.fences, protocol.LogID(le.Uint64(f)))
	}
	if !slices.IsSorted(t.fences) {
		return nil, damage("trailer", "fences out of order")
	}
	return t, nil
}

// block returns the position of directory block i.
func (t *packTail) block(i int) (offset, size int64) {
	n := min(blockMembers, t.members-i*blockMembers)
	return t.directory + int64(i)*(blockMembers*memberBytes+4), int64(n)*memberBytes + 4
}

// parseBlock parses the bytes of one block.
func (t *packTail) parseBlock(i int, b []byte) ([]member, error) {
	n := len(b) - 4
	if crc(b[:n]) != binary.LittleEndian.Uint32(b[n:]) {
		return nil, damage("directory", fmt.Sprintf("checksum of block %d", i))
	}
	members := make([]member, 0, n/memberBytes)
	for b = b[:n]; len(b) > 0; b = b[memberBytes:] {
		m, err := parseMember(b, t.directory, t.version)
		if err != nil {
			return nil, err
		}
		if k := len(members); k > 0 && compareMembers(&members[k-1], &m) > 0 {
			return nil, damage("directory", "entries out of order")
		}
		members = append(members, m)
	}
	if members[0].key.Log != t.fences[i] {
		return nil, damage("directory", "block does not match its fence")
	}
	return members, nil
}
