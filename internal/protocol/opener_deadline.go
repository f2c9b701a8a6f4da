package protocol

// Postpone moves the deadline of the open, if the given one is later.
func (o *Opener) Postpone(deadline Time) { o.cfg.Deadline = max(o.cfg.Deadline, deadline) }

// Advanced reports whether the open has read further records to copy or repair since the last call,
// or a node has stored some. Each counts once for each node, so a driver may postpone the deadline
// for them and the open still ends.
func (o *Opener) Advanced() bool {
	before := o.advancedTo
	o.advancedTo = max(before, o.copied+len(o.fetched)+o.delivered)
	return o.advancedTo > before
}
