package own

import (
	"context"
	"sync"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/base/retry"
)

// source reads the records of a member.
type source func(ctx context.Context, member int) records

// extent says what the end of a source means.
type extent int

const (
	mayGrow extent = iota // an owner may have appended more
	fenced                // the member has no further record
)

// head is the next thing that a source has yielded.
type head struct {
	member int
	record btrlog.Record
	ended  bool
	err    error
}

// merge passes the members' records to take, in the order of their positions. It returns when all
// sources have ended, or when only one that has ended could tell what comes next.
func (r *setReplay) merge(ctx context.Context, ends extent, read source) error {
	var feeds sync.WaitGroup
	defer feeds.Wait()
	reading, stop := context.WithCancel(retry.HideCause(ctx))
	defer stop()

	// A feed has one head out at a time, so it never waits for room, and no record is copied.
	arrivals := make(chan head, len(r.members()))
	taken := make([]chan bool, len(r.members()))
	for i := range taken {
		taken[i] = make(chan bool, 1)
		defer close(taken[i])
		all := read(reading, i)
		feeds.Go(func() { feed(i, all, arrivals, taken[i]) })
	}

	var heads []head
	for awaited, unknown := len(taken), 0; ; {
		// The next position needs no word from the other members. A later one does, because they
		// may yet bring the positions before it.
		if i := lowest(heads); i >= 0 && (heads[i].record.Position <= r.at+1 || awaited+unknown == 0) {
			if err := r.take(ctx, heads[i].member, heads[i].record); err != nil {
				return err
			}
			taken[heads[i].member] <- true
			awaited++
			heads[i] = heads[len(heads)-1]
			heads = heads[:len(heads)-1]
			continue
		}
		if awaited == 0 {
			return nil
		}

		h := <-arrivals
		awaited--
		switch {
		case h.err != nil:
			return h.err
		case !h.ended:
			heads = append(heads, h)
		case ends == mayGrow:
			unknown++
		}
	}
}

// feed sends the heads of one source. The last has an error, or says that the source has ended.
// A head's data stays valid until it is taken, or the merge has closed that channel.
func feed(member int, all records, arrivals chan<- head, taken <-chan bool) {
	for record, err := range all {
		arrivals <- head{member: member, record: record, err: err}
		if err != nil || !<-taken {
			return
		}
	}
	arrivals <- head{member: member, ended: true}
}

// lowest returns the index of the head with the lowest position, or -1.
func lowest(heads []head) int {
	least := -1
	for i := range heads {
		if least < 0 || heads[i].record.Position < heads[least].record.Position {
			least = i
		}
	}
	return least
}
