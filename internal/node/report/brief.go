package report

import (
	"encoding/binary"
	"fmt"
	"iter"
	"slices"
	"strings"

	"github.com/btrlog/btrlog/internal/protocol"
)

// The status of a log takes some 500 bytes of JSON, although for most logs it says the same as a
// few numbers. A brief status packs those logs into groups, at about 30 bytes each.

const (
	// BriefStatusPath serves a brief Status. A caller must read its logs through ShardStatus.All.
	BriefStatusPath = StatusPath + "?" + briefParameter

	briefParameter = "brief"
	// withParameter leaves out the groups that have none of the incarnations that it lists.
	withParameter = "with"
)

// BriefStatusWith returns the path of a brief Status, which may leave out the logs that have none
// of the given members.
func BriefStatusWith(members []protocol.Incarnation) string {
	return BriefStatusPath + "&" + withParameter + "=" + strings.ReplaceAll(joinPeers(members), " ", "+")
}

// PlainLogs describes logs that have the same settings, and no trouble on this node. Its first
// fields are those of LogStatus.
type PlainLogs struct {
	Durability string           `json:"durability"`
	BelowForMS int64            `json:"below_profile_for_ms,omitempty"`
	Peers      string           `json:"peers"`
	Qw         int              `json:"qw"`
	Profile    protocol.Profile `json:"profile,omitempty"`
	// Packed has, for each log, the varints of plainLog.numbers and then the name.
	Packed Packed `json:"packed"`
}

// plainLog is what differs among PlainLogs. The log's copies are those from archived+1 to highest,
// all with one label.
type plainLog struct {
	id, epoch, start, committed, archived, highest, label, bytes, nameBytes uint64
}

func (p *plainLog) numbers() [9]*uint64 {
	return [...]*uint64{&p.id, &p.epoch, &p.start, &p.committed, &p.archived, &p.highest, &p.label, &p.bytes,
		&p.nameBytes}
}

// plainOf returns false unless a plainLog says all that a survey needs to know about the log.
func plainOf(l *protocol.LogStatus, held []protocol.Extent) (plainLog, bool) {
	p := plainLog{id: uint64(l.Log), epoch: uint64(l.Activated), start: uint64(l.Start), committed: uint64(l.CLSN),
		archived: uint64(l.ArchivedThrough), highest: uint64(l.Highest), bytes: l.Unarchived,
		nameBytes: uint64(len(l.Settings.Name))}
	switch {
	case l.Deleted, l.Activated == 0, l.Promised != l.Activated, l.Unsure, l.Doubt != 0, len(l.Damaged) > 0:
		return p, false
	case len(held) == 0:
		return p, l.Highest <= l.ArchivedThrough
	}
	p.label = uint64(held[0].Label)
	return p, len(held) == 1 && held[0].From == l.ArchivedThrough+1 && held[0].To == l.Highest
}

// Packed is a sequence of plain logs. JSON has it in base64.
type Packed []byte

func (b *Packed) add(p *plainLog, name string) {
	for _, n := range p.numbers() {
		*b = binary.AppendUvarint(*b, *n)
	}
	*b = append(*b, name...)
}

// each visits the logs until visit returns false. It returns false if the bytes are malformed.
func (b Packed) each(visit func(p *plainLog, name string) bool) bool {
	text := string(b) // the names share it
	var p plainLog
	for at := 0; at < len(b); {
		for _, n := range p.numbers() {
			value, size := binary.Uvarint(b[at:])
			if size <= 0 {
				return false
			}
			*n = value
			at += size
		}
		if p.nameBytes > uint64(len(b)-at) {
			return false
		}
		name := text[at : at+int(p.nameBytes)]
		at += len(name)
		if !visit(&p, name) {
			break
		}
	}
	return true
}

// Check returns an error if the status is malformed in a way that decoding it cannot notice. A
// caller of All would otherwise take a part of the logs for the whole.
func (s *Status) Check() error {
	for _, d := range s.Detail {
		for _, g := range d.Plain {
			if !g.Packed.each(func(*plainLog, string) bool { return true }) {
				return fmt.Errorf("node %s has sent a malformed list of the logs of shard %d", s.Node, d.Shard)
			}
		}
	}
	return nil
}

// All iterates over Logs and Plain. The status of a plain log is valid only until the next one, and
// has its id only in the method ID.
func (d *ShardStatus) All() iter.Seq[*LogStatus] {
	return func(yield func(*LogStatus) bool) {
		more := true
		for i := 0; more && i < len(d.Logs); i++ {
			more = yield(&d.Logs[i])
		}
		for i := 0; more && i < len(d.Plain); i++ {
			g := &d.Plain[i]
			l := LogStatus{Durability: g.Durability, BelowForMS: g.BelowForMS, Peers: g.Peers, Qw: g.Qw,
				Profile: g.Profile}
			l.peers = l.Members()
			g.Packed.each(func(p *plainLog, name string) bool {
				l.setPlain(p, name)
				more = yield(&l)
				return more
			})
		}
	}
}

func (l *LogStatus) setPlain(p *plainLog, name string) {
	l.id = protocol.LogID(p.id)
	l.Name = name
	l.Promised = protocol.Epoch(p.epoch)
	l.Activated = protocol.Epoch(p.epoch)
	l.Start = protocol.LSN(p.start)
	l.Committed = protocol.LSN(p.committed)
	l.ArchivedThrough = protocol.LSN(p.archived)
	l.Highest = protocol.LSN(p.highest)
	l.Unarchived = p.bytes
	l.Held = []protocol.Extent{}
	if l.Highest > l.ArchivedThrough {
		l.Held = []protocol.Extent{{From: l.ArchivedThrough + 1, To: l.Highest, Label: protocol.Epoch(p.label)}}
	}
}

// plainKey identifies a PlainLogs.
type plainKey struct {
	ensembleKey
	memory bool
}

// briefWalk returns the walk that makes a shard's brief status.
func (t *Shard) briefWalk() logWalk[ShardStatus] {
	var logs, left chunks[LogStatus]
	var groups map[plainKey]*PlainLogs
	return logWalk[ShardStatus]{
		begin: func() { groups = map[plainKey]*PlainLogs{} },
		fail:  t.failStatus,
		visit: func(id protocol.LogID, now protocol.Time) {
			l, known := t.core.Log(id)
			held, more := t.core.Machine().Held(id)
			switch p, plain := plainOf(&l, held); {
			case !known: // it was forgotten meanwhile
			case l.Left:
				left.add(t.describeLog(&l, now))
			case more || !plain:
				logs.add(t.describeLog(&l, now))
			default:
				key := plainKey{ensembleKey: keyOf(&l.Settings), memory: l.Settings.Memory}
				if groups[key] == nil {
					s := t.describeLog(&l, now)
					groups[key] = &PlainLogs{Durability: s.Durability, BelowForMS: s.BelowForMS, Peers: s.Peers,
						Qw: s.Qw, Profile: s.Profile}
				}
				groups[key].Packed.add(&p, l.Settings.Name)
			}
		},
		end: func(now protocol.Time) ShardStatus {
			s := t.status(now)
			s.logs = logs
			s.left = left
			for _, g := range groups {
				s.Plain = append(s.Plain, *g)
			}
			logs, left, groups = nil, nil, nil
			return s
		},
	}
}

// BriefStatus is like Status, with most logs in ShardStatus.Plain. If members are given, it may
// leave out the logs that have none of them.
func (rep *Reporter) BriefStatus(members ...protocol.Incarnation) Status {
	s := rep.status(statusQuery{brief: true})
	s.joinLogs()
	unwanted := func(g PlainLogs) bool {
		return len(members) > 0 && !slices.ContainsFunc(parsePeers(g.Peers), func(p protocol.Incarnation) bool {
			return slices.Contains(members, p)
		})
	}
	for i := range s.Detail {
		d := &s.Detail[i]
		d.Plain = slices.DeleteFunc(slices.Clone(d.Plain), unwanted) // other callers share the groups
	}
	return s
}
