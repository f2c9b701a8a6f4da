package batch

// A marker is a batch that ends a transaction. Its one record has this form.
const (
	markerRecord = "\x20\x00\x00\x00" + // its length, attributes, time and offset
		"\x08\x00\x00\x00\x00" + // the key: a version, and 1 for a commit
		"\x0c\x00\x00\x00\x00\x00\x00" + // the value: a version, and the coordinator's epoch
		"\x00" // no headers
	atOutcome = headerBytes + 8
)

// Marker returns the batch that ends a producer's transaction.
func Marker(producer int64, epoch int16, commits bool, now int64) Batch {
	b := append(Placeholder(), markerRecord...)
	b[atAttributes+1] = transactionBit | controlBit
	order.PutUint64(b[atFirstTime:], uint64(now))
	order.PutUint64(b[atProducer:], uint64(producer))
	order.PutUint16(b[atProducerEpoch:], uint16(epoch))
	order.PutUint32(b[atCount:], 1)
	if commits {
		b[atOutcome] = 1
	}
	b.seal(now)
	return b
}

// InTransaction reports whether the batch has records of a transaction, or is its marker.
func (b Batch) InTransaction() bool { return b.flags()&transactionBit != 0 }

// IsMarker reports whether the batch ends a transaction.
func (b Batch) IsMarker() bool { return b.flags()&controlBit != 0 }

// MakeAbort turns a marker into one of an abort.
func (b Batch) MakeAbort() {
	b[atOutcome] = 0
	b.seal(b.MaxTime())
}
