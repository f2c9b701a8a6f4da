package batch

import (
	"fmt"
	"math"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Limits are a topic's demands on a batch.
type Limits struct {
	MaxBytes  int64
	NeedsKeys bool
	// AppendTime, if not zero, replaces the timestamps. Otherwise they must be within these bounds.
	AppendTime, Earliest, Latest int64
}

func invalid(why string) error { return fmt.Errorf("%w %s", kerr.InvalidRecord, why) }

// Check validates what a producer has sent for one partition, and corrects its highest timestamp.
func (b Batch) Check(limits Limits) error {
	first, rest := Split(b)
	switch {
	case first == nil || len(rest) > 0 || b[atMagic] != 2:
		return invalid("Send exactly one batch of version 2.")
	case int64(len(b)) > limits.MaxBytes:
		return fmt.Errorf("%w The topic's max.message.bytes is %d", kerr.MessageTooLarge, limits.MaxBytes)
	case !b.Intact():
		return kerr.CorruptMessage
	case b.IsMarker():
		return invalid("Only a gateway writes the markers of transactions.")
	case b.InTransaction() && b.i64(atProducer) < 0:
		return invalid("A batch of a transaction needs a producer id.")
	case b.Offsets() != int64(b.i32(atCount)) || b.Offsets() < 1:
		return invalid("The count does not match the offsets.")
	case b.flags()&appendTimeBit != 0 && limits.AppendTime == 0:
		return kerr.InvalidTimestamp
	}
	if id, epoch, sequence := b.Producer(); id >= 0 && (sequence < 0 || epoch < 0) {
		return invalid("The sequence or the epoch is negative.")
	}
	latest, err := b.checkRecords(limits)
	if err != nil {
		return err
	}
	if limits.AppendTime != 0 {
		b[atAttributes+1] |= appendTimeBit
		b.seal(limits.AppendTime)
	} else if latest != b.MaxTime() {
		b.seal(latest) // retention and searches by time read only the header
	}
	return nil
}

// maxCulprits limits the records that one refusal names.
const maxCulprits = 1000

// RecordsError refuses a batch because of some of its records. With it, a producer can tell those
// from the others, which it may send again.
type RecordsError struct {
	Culprits []kmsg.ProduceResponseTopicPartitionErrorRecord
	code     *kerr.Error
}

func (e *RecordsError) Error() string { return e.code.Error() + " " + *e.Culprits[0].ErrorMessage }

// Unwrap returns Kafka's error for the whole batch.
func (e *RecordsError) Unwrap() error { return e.code }

// The reasons for refusing a record.
var (
	lacksKey   = "A compacted topic needs keys."
	outOfTimes = "The timestamp is beyond the topic's message.timestamp.before.max.ms or after.max.ms."
)

// checkRecords returns the highest timestamp.
func (b Batch) checkRecords(limits Limits) (latest int64, _ error) {
	var culprits []kmsg.ProduceResponseTopicPartitionErrorRecord
	code := kerr.InvalidRecord
	next := b.Base()
	latest = math.MinInt64
	err := b.Each(func(r Record) error {
		var reason *string
		switch {
		case r.Offset != next:
			return invalid("The offsets are not consecutive.")
		case r.Key == nil && limits.NeedsKeys:
			reason = &lacksKey
		case limits.AppendTime == 0 && r.Time != -1 && (r.Time < limits.Earliest || r.Time > limits.Latest):
			reason = &outOfTimes
			code = kerr.InvalidTimestamp
		}
		if reason != nil && len(culprits) < maxCulprits {
			culprits = append(culprits, kmsg.ProduceResponseTopicPartitionErrorRecord{
				RelativeOffset: int32(r.Offset - b.Base()),
				ErrorMessage:   reason,
			})
		}
		next++
		latest = max(latest, r.Time)
		return nil
	})
	if err == nil && culprits != nil {
		err = &RecordsError{Culprits: culprits, code: code}
	}
	return latest, err
}
