package archive

import (
	"encoding/binary"
	"hash/crc32"

	"github.com/btrlog/btrlog/internal/protocol"
)

// Checksums follows the records of an uncompressed object, and predicts its trailer. It has a fixed
// size, so a node can keep one for each open segment. The zero value has no records.
type Checksums struct {
	records uint32
	content uint64

	open     group // the last group, which further records may join
	position protocol.Position

	// These cover the groups before it. The records do not show whether their log has positions,
	// so there is an index for each case.
	groups          int
	block           uint32
	plainIndex      uint32
	positionedIndex uint32

	// A local buffer would escape to the heap, through package crc32.
	scratch [entryBytes + protocol.PositionBytes]byte
}

// Records returns how many records were added.
func (c *Checksums) Records() int { return int(c.records) }

// Add takes the next record. more says that its batch goes on.
func (c *Checksums) Add(data []byte, more bool) {
	position, _ := protocol.SplitPosition(data)
	c.place(len(data), more, position)
	c.open.crc = crc32.Update(c.open.crc, castagnoli, data)
}

// AddBlock is like Add for each record of a block that has passed protocol.CheckBlock. An object
// frames its records in the same way, so each group's part of the block is summed in one piece.
func (c *Checksums) AddBlock(block []byte) {
	var last []byte
	summed := 0
	sumTo := func(end int) {
		if end > summed {
			c.open.crc = crc32.Update(c.open.crc, castagnoli, block[summed:end])
			c.position, _ = protocol.SplitPosition(last)
			summed = end
		}
	}

	for rest := block; len(rest) > 0; {
		if c.groupIsFull() {
			sumTo(len(block) - len(rest))
			c.endGroup()
		}
		last, _, rest, _ = protocol.NextRecord(rest)
		c.count(len(last))
	}
	sumTo(len(block))
}

// Summary is all that [Checksums] needs of a record.
type Summary struct {
	bytes    int
	more     bool
	crc      uint32
	position protocol.Position
}

// Summarize lets a record wait for its turn without its data.
func Summarize(data []byte, more bool) Summary {
	position, _ := protocol.SplitPosition(data)
	return Summary{bytes: len(data), more: more, crc: crc(data), position: position}
}

// AddSummary is like Add, but slower for a small record.
func (c *Checksums) AddSummary(r Summary) {
	c.place(r.bytes, r.more, r.position)
	c.open.crc = joinCRC(c.open.crc, r.crc, uint64(r.bytes))
}

// place adds all of a record but its data.
func (c *Checksums) place(bytes int, more bool, position protocol.Position) {
	if c.groupIsFull() {
		c.endGroup()
	}

	head := protocol.AppendRecordHead(c.scratch[:0], bytes, more)
	c.open.crc = crc32.Update(c.open.crc, castagnoli, head)
	c.position = position
	c.count(bytes)
}

func (c *Checksums) groupIsFull() bool {
	return groupIsFull(int(c.records-c.open.delta), int(c.content-uint64(c.open.offset)))
}

func (c *Checksums) count(bytes int) {
	c.records++
	c.content += uint64(protocol.EncodedSize(bytes))
}

// endGroup adds the open group's entry, as tail.appendIndex writes it.
func (c *Checksums) endGroup() {
	le := binary.LittleEndian
	start := le.AppendUint32(c.scratch[:0], c.open.delta)
	start = le.AppendUint32(start, c.open.offset)
	c.plainIndex = crc32.Update(c.plainIndex, castagnoli, le.AppendUint32(start, c.open.crc))
	start = le.AppendUint64(start, uint64(c.position))
	c.positionedIndex = crc32.Update(c.positionedIndex, castagnoli, le.AppendUint32(start, c.open.crc))

	c.block = joinCRC(c.block, c.open.crc, c.content-uint64(c.open.offset))
	c.groups++
	c.open = group{delta: c.records, offset: uint32(c.content)}
}

// digest describes the object of a plan that has exactly the added records.
func (c Checksums) digest(plan protocol.Segment) digest {
	c.endGroup()
	h := headOf(plan)
	h.content = c.content
	h.stored = c.content
	h.positions = plan.Positions

	index := c.plainIndex
	if plan.Positions {
		index = c.positionedIndex
	}
	indexBytes := c.groups * int(entrySize(NoCompression, plan.Positions))
	end := newTrailer(h, c.block, index, indexBytes)
	return digest{size: headBytes + int64(c.content) + int64(indexBytes) + tailBytes, trailer: &end}
}
