package protocol

// SegmentStart returns the first LSN of the current segment. All earlier segments have ended.
func (w *Writer) SegmentStart() LSN { return w.segStart }
