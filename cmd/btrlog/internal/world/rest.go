package world

import (
	"time"

	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
)

// The healer or a standby may open a log a few times while users are idle. A process that wakes
// itself does so without end, and each open costs requests to the bucket.
const (
	fewOpens     = 20
	restlessPace = time.Second
)

// rest lets time pass, and fails the run if a log is opened over and over without a fault.
func (w *world) rest(d time.Duration) {
	before := map[place]*meta.LogRecord{}
	for _, r := range w.regions {
		for _, record := range r.bucket.logs() {
			before[place{r, record.Name}] = record
		}
	}

	w.sleep(d)
	if len(w.troubles.present()) > 0 {
		return
	}

	most := protocol.Epoch(fewOpens + d/restlessPace)
	for at, was := range before {
		now := at.region.bucket.record(at.name)
		if now == nil || now.ID != was.ID || meta.TermOf(now.Epoch) != meta.TermOf(was.Epoch) {
			continue
		}
		if now.Epoch > was.Epoch+most {
			w.fail(Recovery, "the log %s in %s does not come to rest: it was opened %d times in %v",
				at.name, at.region.name, now.Epoch-was.Epoch, d)
		}
	}
}
