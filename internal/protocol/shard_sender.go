package protocol

// sender identifies the client that uses a promise. It is kept only in memory.
type sender struct {
	epoch  Epoch
	nonce  Nonce
	client uint64
}

// Name returns the name of a log, or an empty string if the node has lost the name. The boolean
// result is false if the shard has no state for the log.
func (s *Shard) Name(log LogID) (name string, known bool) {
	if l := s.logs[log]; l != nil {
		return l.settings.Name, true
	}
	return "", false
}

// NeedsLookup reports whether a Gate would compare m with its log's metadata.
func (s *Shard) NeedsLookup(m Request) bool {
	kind := m.claim(s).kind
	return kind != claimNone && kind != claimAfterOpen
}

// IsMaintenance reports whether m could be part of a maintenance open (P16). New records never are.
// A request for an epoch that is not promised has no effect, so it counts as maintenance.
func (s *Shard) IsMaintenance(m Request) bool {
	var epoch Epoch
	const _ = KindDrop + 1 - KindEnd // a new Kind fails to compile here, so that this switch is reviewed
	switch m := m.(type) {
	case *Open:
		return m.Nonce.Maintenance()
	case *Activate:
		return m.Nonce.Maintenance()
	case *Append:
		if epoch = m.Epoch; m.Kind == AppendNormal {
			return false
		}
	case *Watermark:
		epoch = m.Epoch
	case *Fetch:
		epoch = m.Epoch
	default:
		return false
	}
	l := s.logs[m.LogID()]
	return l == nil || epoch != l.promised || l.nonce.Maintenance()
}

// Bind reserves a log's promised epoch for the first client that uses it. It returns false if m
// uses that epoch and comes from another client. It always returns true for requests of other
// epochs, because the shard either fences them or checks them against the log's metadata.
//
// A driver that authenticates its clients calls Bind before a request, and again after an Open or
// Activate has raised the promise. Without the second call, another client could take the epoch
// before the opener's first append arrives.
func (s *Shard) Bind(m Request, client uint64) bool {
	l := s.logs[m.LogID()]
	if l == nil {
		return true
	}
	from := sender{nonce: l.nonce, client: client}
	const _ = KindDrop + 1 - KindEnd // a new Kind fails to compile here, so that this switch is reviewed
	switch m := m.(type) {
	case *Append:
		from.epoch = m.Epoch
	case *Watermark:
		from.epoch = m.Epoch
	case *Fetch:
		from.epoch = m.Epoch
	case *Open:
		from.epoch, from.nonce = m.Epoch, m.Nonce
	case *Activate:
		from.epoch, from.nonce = m.Epoch, m.Nonce
	}
	if from.epoch == 0 || from.epoch != l.promised || from.nonce != l.nonce {
		return true
	}
	if l.sender.epoch != from.epoch || l.sender.nonce != from.nonce {
		l.sender = from
	}
	return l.sender == from
}
