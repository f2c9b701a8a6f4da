package guest

import (
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// tooOld is a pause after which the log's metadata must be read again.
const tooOld = 1100 * time.Millisecond

// pausedScan is a scan that has read all its records ahead.
type pausedScan struct {
	t                      *testing.T
	nodes                  *cluster.Cluster
	client, reader, cursor Handle
}

func newPausedScan(t *testing.T, records int) pausedScan {
	t.Parallel()
	s := pausedScan{t: t, nodes: cluster.NewPlain(t, nil, cluster.Three...)}
	other := s.nodes.Client()
	s.nodes.Create(other, "log", btrlog.LogOptions{})
	cluster.Fill(t, s.nodes.Writer(other, "log"), records)
	s.client = connect(t, s.nodes)
	s.reader = do(t, Op{Code: opOpenReader, Handle: s.client, Text: "log"}).Handle
	var err error
	s.cursor, err = Scan(s.reader, 1, 0, scan)
	cluster.Must(t, err)
	c, err := find[*cursor](s.cursor)
	cluster.Must(t, err)
	wait.For(t, "the scan has read everything", func() bool {
		c.mu.Lock()
		defer c.mu.Unlock()
		return c.err != nil
	})
	return s
}

// poll returns the first LSN of a batch, or zero.
func (s pausedScan) poll(most int) (uint64, error) {
	records := make([]Record, most)
	_, err := Next(s.cursor, make([]byte, 4096), records)
	return records[0].LSN, err
}

func (s pausedScan) next(most int) (lsn uint64, err error) {
	wait.For(s.t, "the cursor returns something", func() bool {
		do(s.t, Op{Code: opAwait, Handle: s.cursor})
		lsn, err = s.poll(most)
		return lsn != 0 || err != nil
	})
	return lsn, err
}

func (s pausedScan) wantNext(most int, want uint64) {
	s.t.Helper()
	if got, err := s.next(most); got != want {
		s.t.Fatalf("want LSN %d, got %d and %v", want, got, err)
	}
}

func (s pausedScan) putBack(lsn uint64) error {
	return try(Op{Code: opPutBack, Handle: s.cursor, Number: lsn})
}

func TestAHostThatSeldomPollsGetsItsRecordsWithoutASecondFetch(t *testing.T) {
	s := newPausedScan(t, 10)
	var got []uint64
	wait.Within(t, 20*tooOld, "three polls have given a record", func() bool {
		<-time.After(tooOld)
		lsn, err := s.poll(1)
		cluster.Must(t, err)
		if lsn != 0 {
			got = append(got, lsn)
		}
		return len(got) == 3
	})
	r, err := find[*reader](s.reader)
	cluster.Must(t, err)
	if stats := r.Stats(); got[2] != 3 || stats.HotRecords+stats.ColdRecords != 10 {
		t.Fatalf("want the first three records, and one fetch of all ten, got %v and %+v", got, stats)
	}
}

func TestAWatchReportsTheRecordThatHadToWait(t *testing.T) {
	s := newPausedScan(t, 10)
	q, _, err := NewQueue()
	cluster.Must(t, err)
	defer discard(q)
	cluster.Must(t, Watch(q, s.cursor, 0))
	isReadable := func() bool {
		n, err := Poll(q, 1, func(int, Event) {})
		cluster.Must(t, err)
		return n == 1
	}
	<-time.After(tooOld)
	isReadable()
	if lsn, err := s.poll(1); lsn != 0 || err != nil {
		t.Fatalf("want nothing before the metadata is read again, got LSN %d and %v", lsn, err)
	}
	wait.For(t, "the cursor is readable", isReadable)
	s.wantNext(1, 1)
}

func TestAnOutageKeepsNoRecordFromTheHost(t *testing.T) {
	s := newPausedScan(t, 10)
	for _, name := range cluster.Three {
		s.nodes.Stop(name)
	}
	<-time.After(tooOld)
	s.wantNext(10, 1)
	if _, err := s.next(1); Code(err) != Code(errEnd) {
		t.Fatalf("want the end of the scan, got %v", err)
	}
}

func TestRecordsThatWerePutBackAreCheckedAgain(t *testing.T) {
	s := newPausedScan(t, 10)
	s.wantNext(10, 1)
	cluster.Must(t, s.putBack(4))
	cluster.Must(t, s.putBack(4))
	for _, lsn := range []uint64{0, 5, 11} {
		if err := s.putBack(lsn); !is(err, btrlog.ErrInvalid) {
			t.Fatalf("want a refusal to put back LSN %d, which the host does not have, got %v", lsn, err)
		}
	}
	s.wantNext(10, 4)

	before := recalls.word.Load()
	do(t, Op{Code: opTrim, Handle: s.client, Text: "log", Number: 8})
	if recalls.word.Load() == before {
		t.Fatal("want the trim to recall the batch")
	}
	for range 2 {
		cluster.Must(t, s.putBack(6))
		if _, err := s.next(10); !is(err, btrlog.ErrTrimmed) || Details(err).From != 6 {
			t.Fatalf("want LSN 6 to be trimmed, got %v", err)
		}
	}
}

// The trim reaches beyond what the cursor has read ahead, so it ends the first iteration.
func TestACursorThatHasNotBegunStartsBehindALongTrim(t *testing.T) {
	s := newPausedScan(t, 1)
	last := uint64(cluster.Fill(t, s.nodes.Writer(s.nodes.Client(), "log"), 2*aheadRecords))
	var err error
	s.cursor, err = Scan(s.reader, 0, 0, follow)
	cluster.Must(t, err)
	do(t, Op{Code: opAwait, Handle: s.cursor})
	do(t, Op{Code: opTrim, Handle: s.client, Text: "log", Number: last})
	s.wantNext(1, last)
}
