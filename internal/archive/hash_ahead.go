package archive

import (
	"sync"

	"github.com/btrlog/btrlog/internal/protocol"
)

// HashAhead computes the digest that the object of a plan must have, and keeps it for the next
// Flush of the same range. That Flush then need not read the records to check another node's
// object. HashAhead sends no request to the store. It returns the same errors as Build.
func (a *Archive) HashAhead(plan protocol.Segment, source RecordSource) error {
	own := a.hashed.take(plan)
	if own.size == 0 {
		var err error
		if own, err = a.digestOf(plan, source); err != nil {
			return err
		}
	}
	a.hashed.put(plan, own)
	return nil
}

// Expect is like HashAhead for a caller that has followed the plan's segment from its first record.
// It ignores checksums that end elsewhere than the plan, or that Flush would not use.
func (a *Archive) Expect(plan protocol.Segment, sums Checksums) {
	fits := plan.SegStart+protocol.LSN(sums.Records()) == plan.Last+1
	if fits && plan.Rank != 0 && a.comparesChecksums(plan) {
		a.hashed.put(plan, sums.digest(plan))
	}
}

// digest identifies an uncompressed object, either by its hash or by the checksums in its trailer.
type digest struct {
	hash    [HashBytes]byte
	size    int64
	trailer *trailer // if it is not nil, the hash is not known
}

// checksumsFrom is the size from which the hash of a segment costs more than two small GETs.
const checksumsFrom = 1 << 20

// comparesChecksums reports whether they are the cheaper kind of digest. A node cannot predict the
// checksums of a compressed object, because encoders differ.
func (a *Archive) comparesChecksums(plan protocol.Segment) bool {
	whole := plan.Complete && plan.First == plan.SegStart
	return whole && plan.Filled >= checksumsFrom && a.options.Compression == NoCompression
}

func (a *Archive) digestOf(plan protocol.Segment, source RecordSource) (digest, error) {
	if a.comparesChecksums(plan) {
		return expectedTrailer(plan, source)
	}
	return expected(plan, source)
}

// expectedTrailer is like expected, but computes checksums instead of the hash.
func expectedTrailer(plan protocol.Segment, source RecordSource) (digest, error) {
	if err := checkPlan(plan); err != nil {
		return digest{}, err
	}
	var sums Checksums
	if err := eachRecord(plan, source, func(r Record, _ bool) { sums.Add(r.Data, r.More) }); err != nil {
		return digest{}, err
	}
	return sums.digest(plan), nil
}

// expected returns the digest of the object that a plan's records make, without building it.
func expected(plan protocol.Segment, source RecordSource) (d digest, err error) {
	if err := checkPlan(plan); err != nil {
		return d, err
	}
	entry := int64(entryBytes)
	if plan.Positions {
		entry += protocol.PositionBytes
	}
	sum, size := newHash(headOf(plan)), int64(headBytes+tailBytes)
	head := make([]byte, 0, protocol.RecordOverhead)
	err = eachRecord(plan, source, func(r Record, beginsGroup bool) {
		if beginsGroup {
			size += entry
		}
		size += int64(protocol.EncodedSize(len(r.Data)))
		sum.Write(protocol.AppendRecordHead(head, len(r.Data), r.More))
		sum.Write(r.Data)
	})
	if err != nil {
		return d, err
	}
	return digest{hash: [HashBytes]byte(sum.Sum(nil)), size: size}, nil
}

// hashedRanges holds the results of HashAhead. An entry cannot become wrong, because one label
// never has two different records at the same LSN.
type hashedRanges struct {
	mu      sync.Mutex
	byRange map[hashedRange]digest
}

type hashedRange struct {
	log                   protocol.LogID
	label                 protocol.Epoch
	segStart, first, last protocol.LSN
}

func rangeOf(p protocol.Segment) hashedRange {
	return hashedRange{p.Log, p.Label, p.SegStart, p.First, p.Last}
}

// maxHashedRanges bounds the entries that no Flush has used, such as those of deleted logs.
const maxHashedRanges = 1024

func (h *hashedRanges) put(plan protocol.Segment, own digest) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.byRange == nil || len(h.byRange) >= maxHashedRanges {
		h.byRange = map[hashedRange]digest{}
	}
	h.byRange[rangeOf(plan)] = own
}

// take removes and returns a plan's entry. Its size is 0 if there is none.
func (h *hashedRanges) take(plan protocol.Segment) digest {
	h.mu.Lock()
	defer h.mu.Unlock()
	own := h.byRange[rangeOf(plan)]
	delete(h.byRange, rangeOf(plan))
	return own
}
