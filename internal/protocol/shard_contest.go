package protocol

import "slices"

// Contest names records that this node knows as committed, although a later epoch has their LSNs.
//
// An ordinary takeover causes that if it has not heard this node's watermark, and it then has
// rewritten the same bytes (P6). After a rollback of another node's disk, the later epoch may have
// other records or none, and these may be the last copies. Only their bytes tell which it is (ID7).
type Contest struct {
	Log   LogID
	Label Epoch // of the records
	By    Epoch // the later epoch
	Range
	// Highest is the last stored LSN. The records after the range may have been committed too.
	Highest LSN
	AddedOptions
}

// Contest reports the records that an installed epoch contests. It is for a member of the ensemble
// that has missed the activation, which nobody repeats once the writer is gone.
func (s *Shard) Contest(installed *Activate, out *Out) {
	if l := s.logs[installed.Log]; l != nil {
		l.contest(installed.Epoch, installed.History.VoidFrom(l.activated), out)
	}
}

// Concede activates the installed epoch, as a late Activate would. The driver calls it when the log
// has really replaced contested records, which this node would otherwise go on serving.
func (s *Shard) Concede(r *Recorded, out *Out) {
	installed := r.Installed
	l := s.logs[installed.Log]
	if l == nil || l.deleted || l.unsure || l.activated >= installed.Epoch ||
		!slices.Contains(installed.Settings.Peers, s.incarnation) {
		return
	}

	if l.promised < r.Epoch {
		l.promised = r.Epoch
		l.nonce = r.Nonce
	}
	s.applyActivation(l, installed, out)
	l.watermark = installed.B // what lay above it was about the replaced records
	l.announced = 0
}

// contestByArchive reports the records in whose place the archive has those of a later epoch.
func (l *nodeLog) contestByArchive(objects []ArchivedObject, out *Out) {
	first := ArchivedObject{First: MaxLSN + 1}
	for _, o := range objects {
		// A trim looks like an object of the newest epoch that begins at LSN 1.
		if o.Label > l.activated && o.First > 1 && o.First < first.First {
			first = o
		}
	}
	l.contest(first.Label, first.First, out)
}

// contest reports the committed records from an LSN on, each at most once. They all have the
// activated epoch's label, because no later epoch starts below that one (P5).
func (l *nodeLog) contest(by Epoch, from LSN, out *Out) {
	runs := l.stored.label(l.activated)
	// With memory durability, the owner has agreed that a power failure ends the log early.
	if runs == nil || len(runs.runs) == 0 || l.settings.Memory {
		return
	}

	highest := runs.runs[len(runs.runs)-1].To
	lsns := Range{From: max(from, runs.runs[0].From), To: min(l.watermark, highest)}
	if l.contested != 0 {
		lsns.To = min(lsns.To, l.contested-1)
	}
	if lsns.From > lsns.To {
		return
	}

	l.contested = lsns.From
	out.Contests = append(out.Contests, Contest{
		Log:          l.id,
		Label:        l.activated,
		By:           by,
		Range:        lsns,
		Highest:      highest,
		AddedOptions: l.settings.AddedOptions,
	})
}
