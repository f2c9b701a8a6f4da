package sim

import (
	"bytes"
	"iter"
	"maps"
	"slices"

	"github.com/btrlog/btrlog/internal/protocol"
)

// stays checks S1: an acknowledged record keeps its bytes and its LSN until it is trimmed.
type stays map[protocol.LSN]observation

func (j stays) acked(lsn protocol.LSN, t observation) complaint {
	old, ok := j[lsn]
	if !ok || old.epoch > t.epoch {
		j[lsn] = t
	}
	return "" // S2 covers conflicting acknowledgements
}

func (j stays) read(lsn protocol.LSN, data []byte, who string) complaint {
	if a, ok := j[lsn]; ok && !bytes.Equal(a.data, data) {
		return complain("LSN %d was acknowledged to %s as %s, and is %s to %s",
			lsn, a.who, describe(a.data), describe(data), who)
	}
	return ""
}

// opened checks that an open found every acknowledged record of earlier epochs. Records of the same
// or a later epoch are exempt, because the open's result may have been delayed.
func (j stays) opened(o openFact) complaint {
	var worst protocol.LSN
	for lsn, a := range j {
		if lsn > o.tail && a.epoch < o.epoch && (worst == 0 || lsn < worst) {
			worst = lsn
		}
	}
	if worst != 0 {
		return complain("%s opened epoch %d with tail %d, but LSN %d of epoch %d was acknowledged to %s before",
			o.who, o.epoch, o.tail, worst, j[worst].epoch, j[worst].who)
	}
	return ""
}

// unique checks S2: two acknowledged records never share an LSN.
type unique map[protocol.LSN]observation

func (j unique) acked(lsn protocol.LSN, t observation) complaint {
	old, ok := j[lsn]
	if ok && !bytes.Equal(old.data, t.data) {
		return complain("LSN %d was acknowledged to %s as %s and to %s as %s",
			lsn, old.who, describe(old.data), t.who, describe(t.data))
	}
	j[lsn] = t
	return ""
}

// prefix checks S3: the log that an open reports is a prefix of the log that any later open
// reports. No record of an older epoch appears after that prefix.
type prefix struct {
	opens    []openFact
	appended map[protocol.LSN][]observation
}

func (j *prefix) assigned(lsn protocol.LSN, t observation) {
	j.appended[lsn] = append(j.appended[lsn], t)
}

func (j *prefix) opened(o openFact) complaint {
	for _, p := range j.opens {
		if p.epoch < o.epoch && p.tail > o.tail || p.epoch > o.epoch && p.tail < o.tail {
			return complain("%s opened epoch %d with tail %d, %s epoch %d with tail %d",
				o.who, o.epoch, o.tail, p.who, p.epoch, p.tail)
		}
	}
	j.opens = append(j.opens, o)
	return ""
}

// read checks that a record after the tail of a completed open belongs to that epoch or a later
// one.
func (j *prefix) read(lsn protocol.LSN, data []byte, who string) complaint {
	youngest := protocol.Epoch(0) // a live writer assigns an LSN again after it reopens the log
	for _, g := range j.appended[lsn] {
		if bytes.Equal(g.data, data) {
			youngest = max(youngest, g.epoch)
		}
	}
	for _, o := range j.opens {
		if youngest != 0 && youngest < o.epoch && lsn > o.tail {
			return complain("%s returned %s of epoch %d at LSN %d, after the tail %d with which %s opened epoch %d",
				who, describe(data), youngest, lsn, o.tail, o.who, o.epoch)
		}
	}
	return ""
}

// onlyCommitted checks S4: readers return only committed records. Once a reader has seen a record,
// all other readers, all later opens and the final audit must agree with it.
type onlyCommitted struct {
	appended map[protocol.LSN][]observation
	seen     map[protocol.LSN]observation
	top      protocol.LSN
	tails    []openFact
	opens    []openFact
	marks    map[string]protocol.LSN // by reader
}

// watermark checks that a reader's watermark never decreases (P9).
func (j *onlyCommitted) watermark(lsn protocol.LSN, who string) complaint {
	if old := j.marks[who]; lsn < old {
		return complain("%s was told that %d is committed, and then that %d is the watermark", who, old, lsn)
	}
	j.marks[who] = lsn
	return ""
}

func (j *onlyCommitted) assigned(lsn protocol.LSN, t observation) {
	j.appended[lsn] = append(j.appended[lsn], t)
}

func (j *onlyCommitted) acked(lsn protocol.LSN, t observation) complaint {
	if old, ok := j.seen[lsn]; ok && !bytes.Equal(old.data, t.data) {
		return complain("LSN %d was %s to %s, and is acknowledged to %s as %s",
			lsn, describe(old.data), old.who, t.who, describe(t.data))
	}
	return ""
}

func (j *onlyCommitted) read(lsn protocol.LSN, data []byte, who string) complaint {
	if old, ok := j.seen[lsn]; ok {
		if !bytes.Equal(old.data, data) {
			return complain("LSN %d is %s to %s and %s to %s", lsn, describe(old.data), old.who, describe(data), who)
		}
		return ""
	}
	epoch := protocol.Epoch(0)
	for _, g := range j.appended[lsn] {
		if bytes.Equal(g.data, data) {
			epoch = max(epoch, g.epoch) // a live writer assigns an LSN again after it reopens the log
		}
	}
	if epoch == 0 {
		return complain("%s returned %s at LSN %d, which no writer appended there", who, describe(data), lsn)
	}
	j.seen[lsn] = observation{bytes.Clone(data), who, epoch}
	j.top = max(j.top, lsn)
	return ""
}

func (j *onlyCommitted) opened(o openFact) complaint {
	for lsn, s := range j.above(o.tail) {
		if s.epoch < o.epoch {
			return complain("%s opened epoch %d with tail %d, but %s was told LSN %d of epoch %d before",
				o.who, o.epoch, o.tail, s.who, lsn, s.epoch)
		}
	}
	for _, t := range j.tails {
		if t.epoch < o.epoch && t.tail > o.tail {
			return complain("%s was told the tail %d at epoch %d, but %s opened epoch %d with tail %d",
				t.who, t.tail, t.epoch, o.who, o.epoch, o.tail)
		}
	}
	j.opens = append(j.opens, o)
	return ""
}

// above yields the records that were seen above the given tail, in ascending order. An accepted
// loss can skip 10^12 LSNs, so for a sparse range it iterates over the records instead of the LSNs.
func (j *onlyCommitted) above(tail protocol.LSN) iter.Seq2[protocol.LSN, observation] {
	return func(yield func(protocol.LSN, observation) bool) {
		if j.top > tail && j.top-tail > protocol.LSN(len(j.seen)) {
			for _, lsn := range slices.Sorted(maps.Keys(j.seen)) {
				if lsn > tail && !yield(lsn, j.seen[lsn]) {
					return
				}
			}
			return
		}
		for lsn := tail + 1; lsn <= j.top; lsn++ {
			if s, ok := j.seen[lsn]; ok && !yield(lsn, s) {
				return
			}
		}
	}
}

func (j *onlyCommitted) tailRead(before protocol.LSN, t openFact) complaint {
	if t.tail < before {
		return complain("%s was told the tail %d, but %d was acknowledged before it asked", t.who, t.tail, before)
	}
	for _, o := range j.opens {
		if o.epoch > t.epoch && o.tail < t.tail {
			return complain("%s was told the tail %d at epoch %d, but %s opened epoch %d with tail %d",
				t.who, t.tail, t.epoch, o.who, o.epoch, o.tail)
		}
	}
	j.tails = append(j.tails, t)
	return ""
}

func (j *onlyCommitted) final(tail protocol.LSN, who string) complaint {
	for lsn, s := range j.above(tail) {
		return complain("%s finds that the log ends at %d, but %s was told LSN %d", who, tail, s.who, lsn)
	}
	return ""
}

// oneEpoch checks S5: an acknowledged append belongs to the epoch that owns the log.
type oneEpoch struct{ opens []openFact }

func (j *oneEpoch) acked(lsn protocol.LSN, t observation) complaint {
	for _, o := range j.opens {
		if o.epoch > t.epoch && lsn > o.tail {
			return complain("%s acknowledged LSN %d at epoch %d, but %s opened epoch %d with tail %d before",
				t.who, lsn, t.epoch, o.who, o.epoch, o.tail)
		}
	}
	return ""
}

func (j *oneEpoch) opened(o openFact) complaint {
	for _, p := range j.opens {
		if p.epoch == o.epoch {
			return complain("epoch %d was opened by %s and by %s", o.epoch, p.who, o.who)
		}
	}
	j.opens = append(j.opens, o)
	return ""
}

// nothingLost checks S6: no acknowledged record is ever missing, as long as disk losses stay within
// the failure model.
type nothingLost map[protocol.LSN]observation

func (j nothingLost) acked(lsn protocol.LSN, t observation) { j[lsn] = t }

func (j nothingLost) lost(lsn protocol.LSN, who string) complaint {
	return complain("LSN %d is committed, and %s finds that it is lost (acknowledged to %q)", lsn, who, j[lsn].who)
}

func (j nothingLost) final(
	left []protocol.Range, tail protocol.LSN, got map[protocol.LSN][]byte, who string,
) complaint {
	for _, r := range left {
		for lsn := r.From; lsn <= r.To; lsn++ {
			if got[lsn] == nil {
				return complain("%s does not find LSN %d of %d (acknowledged to %q)", who, lsn, tail, j[lsn].who)
			}
		}
	}
	var worst protocol.LSN
	for lsn := range j {
		if lsn > tail && (worst == 0 || lsn < worst) {
			worst = lsn
		}
	}
	if worst != 0 {
		return complain("%s finds that the log ends at %d, but LSN %d was acknowledged to %s",
			who, tail, worst, j[worst].who)
	}
	return ""
}

// wholeBatches checks that every batch in the log is complete and in order. A batch may be partial
// only where it extends into a trimmed or lost range.
func wholeBatches(left []protocol.Range, tail protocol.LSN, got map[protocol.LSN][]byte, who string) complaint {
	for _, r := range left {
		for lsn := r.From; lsn <= r.To; lsn++ {
			p, ok := parsePayload(got[lsn])
			if !ok {
				return complain("%s found %d bytes at LSN %d that no workload wrote", who, len(got[lsn]), lsn)
			}
			first := lsn - protocol.LSN(p.pos)
			if first == 0 || first > lsn {
				return complain("%s found record %d of %d of batch %016x at LSN %d", who, p.pos, p.count, p.id, lsn)
			}
			for at := max(first, r.From); at < first+protocol.LSN(p.count); at++ {
				if at > r.To && r.To < tail {
					break
				}
				q, ok := parsePayload(got[at])
				if !ok || q.id != p.id || q.pos != uint32(at-first) {
					return complain("%s found record %d of %d of batch %016x at LSN %d, but not record %d",
						who, p.pos, p.count, p.id, lsn, at-first)
				}
			}
		}
	}
	return ""
}
