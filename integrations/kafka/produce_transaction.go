package kafka

import (
	"context"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/btrlog/btrlog/integrations/kafka/internal/partition"
	"github.com/btrlog/btrlog/integrations/kafka/internal/txn"
)

var errTwoProducers = fmt.Errorf("%w A request has the transaction of only one producer", kerr.InvalidRecord)

// enlistAll gives each batch of a transaction its ticket, and returns the parts that may be
// appended. It asks the coordinator once, about all partitions in which the transaction is new.
func (p *production) enlistAll(ctx context.Context, checked []producePart) []producePart {
	first := slices.IndexFunc(checked, func(part producePart) bool { return part.batch.InTransaction() })
	if first < 0 {
		return checked
	}
	in := txn.Enlistment{Producer: checked[first].producer(), VerifyOnly: p.req.Version < produceAdds}
	err := error(kerr.TransactionalIDAuthorizationFailed)
	if p.req.TransactionID != nil {
		in.Name, err = p.call.transactionName(*p.req.TransactionID, toWrite)
	}

	for i := range checked {
		part := &checked[i]
		switch {
		case !part.batch.InTransaction() || err != nil:
		case part.producer() != in.Producer:
			err = errTwoProducers
		default:
			part.ticket = partition.Ticket{FreshEpoch: !in.VerifyOnly}
			if part.leader.serves() {
				part.ticket.Serial = part.leader.value.SerialOf(in.Producer)
			}
			if part.ticket.Serial == 0 {
				in.Places = append(in.Places, part.place)
			}
		}
	}
	var serial int64
	if err == nil && len(in.Places) > 0 {
		serial, err = p.call.enlist(ctx, in, kerr.NotEnoughReplicas)
	}

	admitted := checked[:0] // filters in place
	for _, part := range checked {
		switch {
		case !part.batch.InTransaction() || part.ticket.Serial != 0:
		case err != nil:
			p.refuse(part.out, part.sequence, err)
			continue
		default:
			part.ticket.Serial = serial
		}
		admitted = append(admitted, part)
	}
	return admitted
}

func (part *producePart) producer() txn.Producer {
	return txn.Producer{ID: part.sequence.producer, Epoch: part.sequence.epoch}
}
