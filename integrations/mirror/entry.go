package mirror

import (
	"time"
	"unique"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
)

// entry is all that a log at rest costs.
type entry struct {
	name string
	// The versions of the two records that were handled last. Zero means that there is none.
	original, replica meta.Version
	// These describe the original, as of readAt.
	summary summary
	nodes   *ensemble
	readAt  time.Time
	// followed means that the log's home is the source, so it should have a copy.
	followed bool
	// fenced is the last seal after which the log's writer was ended, or nil. Only the log's worker
	// uses it. It must outlast that worker, because a fence is an open, which wakes the next one.
	fenced *sealID
}

// sealID tells one seal of a log from all others.
type sealID struct {
	in   *side
	log  protocol.LogID
	term uint64
}

// summary is what own.Need.Match may know about a log.
type summary struct {
	id     protocol.LogID
	kind   string
	holds  []string
	memory bool // a power failure may take its last records, and no node reports that
}

func summarize(r *meta.LogRecord) summary {
	s := summary{id: r.ID, kind: unique.Make(r.Mark.Kind).Value(), memory: r.Options.Durability == meta.Memory}
	for _, h := range r.Holds {
		s.holds = append(s.holds, h.Name)
	}
	return s
}

func (s summary) info(name string) btrlog.LogInfo {
	info := btrlog.LogInfo{Name: name, ID: btrlog.LogID(s.id), Mark: btrlog.Mark{Kind: s.kind}}
	for _, hold := range s.holds {
		info.Holds = append(info.Holds, btrlog.Hold{Name: hold})
	}
	return info
}

func (e *entry) info() btrlog.LogInfo { return e.summary.info(e.name) }
