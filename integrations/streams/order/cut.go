package order

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/btrlog/btrlog"
)

// MaxMembers limits the logs of a group, including those that have left and still exist.
const MaxMembers = 1024

// Member is a log of a group.
type Member struct {
	Name string
	ID   btrlog.LogID
	// Ordered is its last record that has a place.
	Ordered btrlog.LSN
	// Left means that the group orders none of its further records.
	Left bool

	joins     uint64     // rises when a join begins, and when it succeeds
	applicant bool       // no join has succeeded yet
	count     btrlog.LSN // of its records in this cut, which end with Ordered
}

// first returns the LSN of the member's first record in this cut, or Ordered + 1 if it has none.
func (m Member) first() btrlog.LSN { return m.Ordered - m.count + 1 }

// cut is a record of the order log. It gives the next places to the records that the members have
// committed since the cut before: first to those of members[0], then to those of members[1], and so
// on. For example, if the cut before ends at place 10, and this one has two records of a and one of
// b, then a's get the places 11 and 12, and b's gets 13.
//
// A cut lists all members, so a reader can begin at any cut. integrations/streams/FORMAT.md has the
// format.
type cut struct {
	lsn     btrlog.LSN
	last    Place // the record's position
	members []Member
}

const magic = "BtrCut1"

// A member's state is stored as one number: two flags, and the count of its joins above them.
const (
	leftFlag      = 1
	applicantFlag = 2
	joinsShift    = 2
)

func (c cut) encode() []byte {
	b := binary.AppendUvarint([]byte(magic), uint64(c.last))
	for _, m := range c.members {
		state := m.joins << joinsShift
		if m.applicant {
			state |= applicantFlag
		}
		if m.Left {
			state |= leftFlag
		}
		for _, n := range []uint64{uint64(m.ID), uint64(m.Ordered), uint64(m.count), state, uint64(len(m.Name))} {
			b = binary.AppendUvarint(b, n)
		}
		b = append(b, m.Name...)
	}
	return b
}

// decode parses a record of the order log. Even after an error, the result has its LSN, from which
// Delete steps back.
func decode(lsn btrlog.LSN, record []byte) (cut, error) {
	b, ok := bytes.CutPrefix(record, []byte(magic))
	number := func() uint64 {
		v, n := binary.Uvarint(b)
		b = b[max(n, 0):]
		ok = ok && n > 0
		return v
	}
	c := cut{lsn: lsn, last: Place(number())}
	room := c.last // the members' records must fit between place 1 and the last
	for ok && len(b) > 0 {
		m := Member{ID: btrlog.LogID(number()), Ordered: btrlog.LSN(number()), count: btrlog.LSN(number())}
		state := number()
		length := number()
		if !ok || length > uint64(len(b)) || m.count > m.Ordered || Place(m.count) > room {
			ok = false
			break
		}
		m.Name = string(b[:length])
		b = b[length:]
		m.joins = state >> joinsShift
		m.Left = state&leftFlag != 0
		m.applicant = state&applicantFlag != 0
		c.members = append(c.members, m)
		room -= Place(m.count)
	}
	if !ok {
		return c, fmt.Errorf("%w: LSN %d is not a cut of this version; if a program has appended it by mistake, "+
			"give it up with 'btrlog log discard --from %[2]d --despite holds GROUP'", ErrNotGroup, lsn)
	}
	return c, nil
}

// index returns the position of a log in c.members, or -1.
func (c cut) index(id btrlog.LogID) int {
	return slices.IndexFunc(c.members, func(m Member) bool { return m.ID == id })
}

// start returns the place of the first record that the cut has of member i and those behind it.
func (c cut) start(i int) Place {
	p := c.last + 1
	for _, m := range c.members[i:] {
		p -= Place(m.count)
	}
	return p
}

// successor returns a cut that orders nothing more. It has its own list of members, so the caller
// may edit it while others read c.
func (c cut) successor() cut {
	c.lsn++
	c.members = slices.Clone(c.members)
	for i := range c.members {
		c.members[i].count = 0
	}
	return c
}

// extend orders member i through a committed LSN. A lower one changes nothing.
func (c *cut) extend(i int, committed btrlog.LSN) {
	m := &c.members[i]
	more := max(committed, m.Ordered) - m.Ordered
	m.Ordered += more
	m.count += more
	c.last += Place(more)
}
