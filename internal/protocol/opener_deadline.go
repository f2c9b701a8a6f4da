package protocol

// Postpone moves the deadline of the open, if the given one is later.
func (o *Opener) Postpone(deadline Time) { o.cfg.Deadline = max(o.cfg.Deadline, deadline) }
