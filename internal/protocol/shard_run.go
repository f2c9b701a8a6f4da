package protocol

// Run is consecutive records of one segment that a batch stores under one label.
type Run struct {
	Log      LogID
	Label    Epoch
	SegStart LSN
	SegOff   uint64 // of the first record
	First    LSN
	Count    int
	Stamp    LSN    // the watermark that is stored with each record
	Block    []byte // has passed CheckBlock; aliases the request's Block
}

// Last returns the LSN of the run's last record.
func (r *Run) Last() LSN { return r.First + LSN(r.Count) - 1 }

// PayloadBytes returns the size of the run's records without their framing.
func (r *Run) PayloadBytes() int { return len(r.Block) - r.Count*RecordOverhead }

// cut removes the first n records from r, and returns them.
func (r *Run) cut(n int) Run {
	size := len(r.Block)
	if n < r.Count {
		rest := r.Block
		for range n {
			_, _, rest = nextChecked(rest)
		}
		size -= len(rest)
	}

	front := *r
	front.Count = n
	front.Block = r.Block[:size]

	r.First += LSN(n)
	r.Count -= n
	r.SegOff += uint64(size)
	r.Block = r.Block[size:]
	return front
}

func (r *Run) indexed() run {
	return run{From: r.First, To: r.Last(), SegStart: r.SegStart, Off: r.SegOff, Next: r.SegOff + uint64(len(r.Block))}
}

// runOf returns all records of an append whose block has passed CheckBlock.
func runOf(m *Append, stamp LSN) Run {
	return Run{Log: m.Log, Label: m.Label, SegStart: m.SegStart, SegOff: m.SegOff, First: m.First,
		Count: int(m.Count), Stamp: stamp, Block: m.Block}
}

// Values holds what a node stores for the records of a run. The value of record i is Heads[i]
// followed by Data[i]. The memory is reused.
type Values struct {
	Heads [][]byte
	Data  [][]byte // aliases the run's Block
	heads []byte
}

// Set fills v with the values of a run.
func (v *Values) Set(r *Run) {
	if cap(v.Data) < r.Count {
		room := max(r.Count, 2*cap(v.Data))
		v.Heads = make([][]byte, room)
		v.Data = make([][]byte, room)
		v.heads = make([]byte, room*maxStoredHead)
	}
	v.Heads = v.Heads[:r.Count]
	v.Data = v.Data[:r.Count]

	heads, rest := v.heads[:0], r.Block
	for i := range r.Count {
		off := r.SegOff + uint64(len(r.Block)-len(rest))
		var more bool
		v.Data[i], more, rest = nextChecked(rest)

		from := len(heads)
		heads = appendStoredHead(heads, r.First+LSN(i), r.SegStart, off, r.Stamp, more)
		v.Heads[i] = heads[from:]
	}
}

// Release lets go of the run's memory.
func (v *Values) Release() { clear(v.Data) }

// admitsWhole reports whether no record of r is in the index, and all agree with their neighbours
// there. If it says no, they may still do so one by one; see fits.
func (l *labelRuns) admitsWhole(r run) bool {
	i := l.find(r.From)
	if i > 0 && !l.runs[i-1].leadsTo(r) {
		return false
	}
	return i == len(l.runs) || r.To < l.runs[i].From && r.leadsTo(l.runs[i])
}

// leadsTo reports whether the offsets of a run agree with those of a later one.
func (r run) leadsTo(later run) bool {
	switch {
	case r.SegStart != later.SegStart || r.Next == unknownOff || later.Off == unknownOff:
		return true
	case r.To+1 == later.From:
		return r.Next == later.Off
	}
	return r.Next < later.Off
}

// stretch returns whether lsn is in the index, and up to which LSN that stays so, at least.
func (l *labelRuns) stretch(lsn LSN) (stored bool, through LSN) {
	i := l.find(lsn)
	switch {
	case i == len(l.runs):
		return false, MaxLSN
	case l.runs[i].From <= lsn:
		return true, l.runs[i].To
	}
	return false, l.runs[i].From - 1
}
