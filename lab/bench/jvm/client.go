package jvm

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"sync"
	"time"

	"github.com/btrlog/btrlog/lab/bench/load"
	"github.com/btrlog/btrlog/lab/loadgen"
)

// inFlight limits the appends in flight. Further appends are refused.
const inFlight = 8192

// askTime is the timeout for opening logs, and for reading them back.
const askTime = 2 * time.Minute

// target talks to the Java client; see files/Driver.java.
type target struct {
	p *load.Process

	// sending guards the pipe. Completions do not take it, because a write may block.
	sending sync.Mutex
	to      *bufio.Writer

	mu      sync.Mutex
	pending map[uint64]loadgen.Completion
	next    uint64
	kick    chan struct{} // there is something to flush
	answers chan []int64
	gone    chan struct{} // the client ended
}

// Connect starts a client. Pass it Cluster.Client.
func Connect(_ context.Context, words []string) (load.Service, error) {
	p, err := load.Start(exec.Command(words[0], words[1:]...))
	if err != nil {
		return nil, err
	}
	t := &target{
		p:       p,
		to:      bufio.NewWriterSize(p.In, 1<<16),
		pending: map[uint64]loadgen.Completion{},
		kick:    make(chan struct{}, 1),
		answers: make(chan []int64, 1),
		gone:    make(chan struct{}),
	}
	go t.receive()
	go t.flush()
	return t, nil
}

// flush sends the buffered requests. New requests accumulate during each write.
func (t *target) flush() {
	for {
		select {
		case <-t.kick:
		case <-t.gone:
			return
		}
		t.sending.Lock()
		err := t.to.Flush()
		t.sending.Unlock()
		if err != nil {
			return // receive reports the error
		}
	}
}

func (t *target) send(words ...any) error {
	t.sending.Lock()
	defer t.sending.Unlock()
	for _, w := range words {
		if err := binary.Write(t.to, binary.BigEndian, w); err != nil {
			return err
		}
	}
	return t.to.Flush()
}

func (t *target) receive() {
	defer close(t.gone)
	in := t.p.Out
	var head [9]byte
	for {
		kind, err := in.ReadByte()
		if err != nil {
			return
		}
		switch kind {
		case 'D':
			if _, err := io.ReadFull(in, head[:]); err != nil {
				return
			}
			id := binary.BigEndian.Uint64(head[:])
			t.mu.Lock()
			c := t.pending[id]
			delete(t.pending, id)
			t.mu.Unlock()
			var failed error
			if head[8] != 0 {
				failed = errors.New("the peer failed an append")
			}
			c.Done(failed)
		case 'R':
			if _, err := io.ReadFull(in, head[:4]); err != nil {
				return
			}
			all := make([]int64, binary.BigEndian.Uint32(head[:]))
			if err := binary.Read(in, binary.BigEndian, all); err != nil {
				return
			}
			t.answers <- all
		}
	}
}

// ask sends an order and waits for its answer.
func (t *target) ask(ctx context.Context, order byte, words ...any) ([]int64, error) {
	if err := t.send(append([]any{order}, words...)...); err != nil {
		return nil, err
	}
	select {
	case values := <-t.answers:
		return values, nil
	case <-t.gone:
		return nil, errors.New("the Java client ended")
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}

func (t *target) Open(ctx context.Context, logs int) error {
	ctx, cancel := context.WithTimeoutCause(ctx, askTime, errors.New("the logs were not opened in time"))
	defer cancel()
	_, err := t.ask(ctx, 'O', uint32(logs))
	return err
}

func (t *target) Append(log int, record []byte, c loadgen.Completion) error {
	var head [17]byte
	t.mu.Lock()
	if len(t.pending) >= inFlight {
		t.mu.Unlock()
		return loadgen.ErrRefused
	}
	t.next++
	id := t.next
	t.pending[id] = c
	t.mu.Unlock()

	head[0] = 'A'
	binary.BigEndian.PutUint32(head[1:], uint32(log))
	binary.BigEndian.PutUint64(head[5:], id)
	binary.BigEndian.PutUint32(head[13:], uint32(len(record)))
	t.sending.Lock()
	_, err1 := t.to.Write(head[:])
	_, err2 := t.to.Write(record)
	t.sending.Unlock()
	select {
	case t.kick <- struct{}{}:
	default:
	}
	return errors.Join(err1, err2)
}

func (t *target) Closed(ctx context.Context, count int, record []byte) ([]time.Duration, error) {
	values, err := t.ask(ctx, 'C', uint32(count), uint32(len(record)))
	return durations(values), err
}

func (t *target) Deliver(ctx context.Context, d load.Delivery) ([]time.Duration, error) {
	words := []any{uint32(d.Followers), uint32(d.Records)}
	for i := range d.Records {
		words = append(words, uint32(d.Sizes[i%len(d.Sizes)]))
	}
	values, err := t.ask(ctx, 'L', words...)
	return durations(values), err
}

func durations(values []int64) []time.Duration {
	took := make([]time.Duration, len(values))
	for i, ns := range values {
		took[i] = time.Duration(ns)
	}
	return took
}

func (t *target) Flood(ctx context.Context, f loadgen.Flood) (float64, error) {
	v, err := t.ask(ctx, 'F', uint32(f.Logs), uint32(f.RecordBytes), uint32(f.Window), f.Length)
	if err != nil {
		return 0, err
	}
	return float64(v[0]) / time.Duration(v[1]).Seconds(), nil
}

func (t *target) ReadBack(ctx context.Context) (int64, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, askTime, errors.New("the records were not read back in time"))
	defer cancel()
	v, err := t.ask(ctx, 'V')
	if err != nil {
		return 0, err
	}
	if v[0] != v[2] || v[1] != v[3] {
		return 0, fmt.Errorf("%d records with the checksum %x were acknowledged, but %d with %x were read back",
			v[0], v[1], v[2], v[3])
	}
	return v[2], nil
}

func (t *target) Close() error { t.p.Stop(); return nil }
