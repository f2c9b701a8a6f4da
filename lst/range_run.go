package lst

import "encoding/binary"

// NextRun is like Next, but also takes the following records, as long as their sequences are
// consecutive and they need no further read. It appends the payloads to dst, and none at the end of
// the range or after an error. They are valid only until the next call of Next or NextRun, so copy
// those that you keep, and do not change them.
//
// Afterwards, Seq and Value describe the last record of the run:
//
//	for run := it.NextRun(nil); len(run) > 0; run = it.NextRun(run[:0]) {
//		first := it.Seq() + 1 - uint64(len(run))
//		…
//	}
//
// An unreadable record ends a run, and the next call reports it through Err. An iterator that runs
// backwards takes one record at a time.
func (it *Iterator) NextRun(dst [][]byte) [][]byte {
	if it.view.frozen == nil {
		return it.nextRun(dst)
	}
	it.run = it.nextRun(it.run[:0]) // not dst, because a view that is closed meanwhile takes the run back
	return append(dst, it.run...)
}

func (it *Iterator) nextRun(dst [][]byte) [][]byte {
	if !it.Next() {
		return dst
	}
	known := len(dst)
	dst = append(dst, it.value)
	file := it.view.index.files.get(it.windowAt.seg())
	if it.back || len(it.window) == 0 || file == nil {
		return dst
	}

	salt, stream := file.salt(), bindStream(&it.id)
	windowEnd := it.windowAt + pos(len(it.window))
	for end := min(it.to, it.stream.eof.Load()); it.next < end; it.next++ {
		s, err := it.slot(it.next)
		if err != nil || s.at < it.windowAt+recordCRCBytes || s.at+pos(s.n) > windowEnd {
			break
		}
		raw := it.window[s.at-recordCRCBytes-it.windowAt : s.at+pos(s.n)-it.windowAt]
		payload := raw[recordCRCBytes:len(raw):len(raw)]
		if binary.LittleEndian.Uint32(raw) != checksum(payload)^recordBindIn(s.at, salt, stream, it.next) {
			break
		}
		dst = append(dst, payload)
		it.seq, it.value = it.next, payload
		it.windowUsed += len(raw) + recordSpace
	}

	if it.view.frozen.ended() {
		it.err = ErrClosed // the records may be newer than the view
		return dst[:known]
	}
	return dst
}
