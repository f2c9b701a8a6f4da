//go:build btrlog_synctest

package timed_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"iter"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/violation"
)

// Readers, writers and iterations stay open while two clients destroy records in every way. The
// model knows who destroyed what, and when.
func TestReadersAgreeWithAModelOfTheLog(t *testing.T) {
	for seed := range uint64(12) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			cluster.Simulate(t, func(t *testing.T) {
				m := newReaderModel(t, seed)
				for range 400 {
					m.step()
				}
				m.delete()
				for range 40 {
					m.observe()
				}
			})
		})
	}
}

const modelRecordBytes = 48

type readerModel struct {
	*cluster.Cluster
	dice    *rand.Rand
	clients [2]*btrlog.Client
	id      btrlog.LogID
	writer  *btrlog.Writer
	written []btrlog.LSN
	last    btrlog.LSN // written or given up
	gone    []removal

	readers []modelReader
	sources []modelSource
	cursors []*modelCursor
}

// removal is one trim, loss or deletion.
type removal struct {
	kind     error
	from, to btrlog.LSN
	client   int
	at       time.Time
}

type modelReader struct {
	*btrlog.Reader
	client int
}

// modelSource is the method Read of a reader, or of a writer that has committed up to last.
type modelSource struct {
	what   string
	client int
	read   func(context.Context, btrlog.LSN, []byte) ([]byte, error)
	last   func() btrlog.LSN
}

type modelCursor struct {
	what     string
	client   int
	pull     func() (btrlog.Record, error, bool)
	stop     func()
	at, end  btrlog.LSN
	backward bool
}

func newReaderModel(t *testing.T, seed uint64) *readerModel {
	t.Helper()
	m := &readerModel{Cluster: cluster.NewPlain(t, cluster.OneShard, "n1"), dice: rand.New(rand.NewPCG(seed, 1))}
	var keys *btrlog.KeyRing
	if seed%2 == 1 {
		keys = cluster.NewKeys(t)
	}
	for i := range m.clients {
		store := &cluster.DistantStore{Store: m.Store}
		m.clients[i] = m.Client(func(cfg *btrlog.Config) { cfg.Keys, cfg.Store = keys, store })
	}
	m.id = m.Create(m.clients[0], "wal", btrlog.LogOptions{Replicas: 1, FlushAge: -1}).ID
	m.openWriter(0, btrlog.WriterOptions{})
	m.append()
	m.openReader()
	return m
}

func pick[T any](m *readerModel, all []T) T { return all[m.dice.IntN(len(all))] }

func (m *readerModel) step() {
	client := m.dice.IntN(2)
	switch n := m.dice.IntN(100); {
	case n < 6:
		m.append()
	case n < 7:
		cluster.Must(m.T, m.writer.Archive(m.T.Context(), m.writer.Committed()))
	case n < 10:
		m.trim(client)
	case n < 14:
		m.discard(client)
	case n < 15:
		m.loseTheDisk(client)
	case n < 17:
		m.openReader()
	default:
		m.observe()
	}
}

func (m *readerModel) observe() {
	switch n := m.dice.IntN(100); {
	case n < 10:
		<-time.After(pick(m, []time.Duration{time.Millisecond, 400 * time.Millisecond, time.Second, 10 * time.Second}))
	case n < 20 || len(m.cursors) == 0:
		m.openCursor()
	case n < 65:
		m.advance(pick(m, m.cursors))
	default:
		m.read(pick(m, m.sources))
	}
}

func (m *readerModel) openWriter(client int, o btrlog.WriterOptions) {
	w, err := m.clients[client].OpenWriter(cluster.Patient(m.T), "wal", o)
	cluster.Must(m.T, err)
	m.writer = w
	m.sources = append(m.sources, modelSource{"Writer.Read", client, w.Read, w.Committed})
}

func (m *readerModel) openReader() {
	client := m.dice.IntN(2)
	r := m.Reader(m.clients[client], "wal")
	m.readers = append(m.readers, modelReader{r, client})
	m.sources = append(m.sources, modelSource{"Reader.Read", client, r.Read, func() btrlog.LSN { return m.last }})
}

func (m *readerModel) append() {
	for range 5 + m.dice.IntN(10) {
		m.last++
		x, err := m.writer.Append(m.T.Context(), cluster.Record(m.last, modelRecordBytes))
		if err != nil || x != m.last {
			m.T.Fatalf("an append gives LSN %d, %v; want %d", x, err, m.last)
		}
		m.written = append(m.written, x)
	}
	cluster.Must(m.T, m.writer.Sync(m.T.Context(), m.last))
}

// recent returns one of the last records that were written.
func (m *readerModel) recent(among int) btrlog.LSN {
	return pick(m, m.written[max(0, len(m.written)-among):])
}

func (m *readerModel) remove(kind error, from, to btrlog.LSN, client int) {
	m.gone = append(m.gone, removal{kind, from, to, client, time.Now()})
}

func (m *readerModel) trim(client int) {
	before := m.written[max(0, len(m.written)-10-m.dice.IntN(20))]
	cluster.Must(m.T, m.clients[client].Trim(m.T.Context(), "wal", before))
	m.remove(btrlog.ErrTrimmed, 1, before-1, client)
}

func (m *readerModel) discard(client int) {
	lost := btrlog.LostRange{From: m.recent(5), To: m.last}
	cluster.Must(m.T, m.clients[client].Discard(m.T.Context(), "wal", m.id, lost))
	m.remove(btrlog.ErrDataLoss, lost.From, lost.To, client)
	m.openWriter(m.dice.IntN(2), btrlog.WriterOptions{})
	m.append()
}

func (m *readerModel) loseTheDisk(client int) {
	m.Stop("n1")
	m.Wipe("n1")
	m.Start("n1")
	info, err := m.clients[client].Info(m.T.Context(), "wal")
	cluster.Must(m.T, err)
	m.openWriter(client, btrlog.WriterOptions{Replace: map[string]string{"n1": "n1"},
		AcceptLoss: &btrlog.AcceptLoss{Log: m.id, Epoch: info.Epoch, Gone: []string{"n1"}, Wait: time.Millisecond}})
	for _, lost := range m.writer.Info().Lost {
		m.remove(btrlog.ErrDataLoss, lost.From, lost.To, client)
		m.last = max(m.last, lost.To)
	}
	m.append()
}

func (m *readerModel) delete() {
	client := m.dice.IntN(2)
	cluster.Must(m.T, m.clients[client].Delete(m.T.Context(), "wal"))
	m.remove(btrlog.ErrNotFound, 1, math.MaxUint64, client)
}

// judge checks the result of a call for record x, which began at the time "asked".
func (m *readerModel) judge(what string, client int, asked time.Time, x btrlog.LSN, data []byte, err error) {
	m.T.Helper()
	for _, g := range m.gone {
		switch age := asked.Sub(g.at); {
		case x < g.from || x > g.to:
		case errors.Is(err, g.kind):
			return
		case err == nil && (g.client == client || age >= time.Second):
			m.T.Fatalf("%s: %s of client %d gives LSN %d, %v after client %d made it %q",
				violation.Word, what, client, x, age, g.client, g.kind)
		}
	}
	if err != nil || !bytes.Equal(data, cluster.Record(x, modelRecordBytes)) {
		m.T.Fatalf("%s of LSN %d gives %q, %v", what, x, data, err)
	}
}

// read reads into the middle of a buffer whose other parts are in use.
func (m *readerModel) read(s modelSource) {
	x := min(m.recent(40), s.last())
	if !slices.Contains(m.written, x) {
		return
	}
	buffer := bytes.Repeat([]byte{'#'}, 4*modelRecordBytes)
	at := m.dice.IntN(modelRecordBytes)
	asked := time.Now()
	out, err := s.read(m.T.Context(), x, buffer[:at])
	m.judge(s.what, s.client, asked, x, out[at:], err)
	if bytes.Count(out[:at], []byte{'#'}) != at || len(bytes.Trim(buffer[len(out):], "#")) != 0 {
		m.T.Fatalf("%s: %s returns %d bytes and %v, and leaves the buffer as %q",
			violation.Word, s.what, len(out), err, buffer)
	}
}

func (m *readerModel) openCursor() {
	r, ctx := pick(m, m.readers), m.T.Context()
	c := &modelCursor{client: r.client, at: m.recent(20), end: m.last}
	var records iter.Seq2[btrlog.Record, error]
	switch m.dice.IntN(3) {
	case 0:
		c.what, records = "Scan", r.Scan(ctx, c.at, c.end)
	case 1:
		c.what, records = "ScanBackward", r.ScanBackward(ctx, c.at, c.end)
		c.at, c.end, c.backward = c.end, c.at, true
	default:
		c.what, records, c.end = "Follow", r.Follow(ctx, c.at), 0
	}
	c.pull, c.stop = iter.Pull2(records)
	m.T.Cleanup(c.stop)
	m.cursors = append(m.cursors, c)
}

func (m *readerModel) advance(c *modelCursor) {
	for n := 1 + m.dice.IntN(4); n > 0 && c.at <= m.last; n-- {
		asked := time.Now()
		record, err, more := c.pull()
		var gap *btrlog.Error
		switch {
		case !more || err == nil && record.LSN != c.at:
			m.T.Fatalf("%s gives LSN %d, want %d", c.what, record.LSN, c.at)
		case errors.As(err, &gap) && !errors.Is(err, btrlog.ErrNotFound) && (gap.From > c.at || gap.To < c.at):
			m.T.Fatalf("%s ends at LSN %d with %v", c.what, c.at, err)
		}
		m.judge(c.what, c.client, asked, c.at, record.Data, err)
		_ = append(record.Data, "a caller may append to a record"...)
		if err != nil || c.at == c.end {
			c.stop()
			m.cursors = slices.DeleteFunc(m.cursors, func(other *modelCursor) bool { return other == c })
			return
		}
		if c.backward {
			c.at--
		} else {
			c.at++
		}
	}
}
