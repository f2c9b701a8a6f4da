package bookkeeper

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

	"github.com/btrlog/btrlog/bench/load"
)

// inFlight limits the appends in flight. Further appends are refused.
const inFlight = 8192

// target talks to the Java client; see files/Peer.java.
type target struct {
	p  *load.Process
	to *bufio.Writer

	mu      sync.Mutex
	pending map[uint64]load.Completion
	next    uint64
	kick    chan struct{} // there is something to flush
	opened  chan struct{}
	took    chan []time.Duration
	gone    chan struct{} // the client ended
}

// Connect starts a client. Pass it Cluster.Client.
func Connect(_ context.Context, words []string) (load.Target, error) {
	p, err := load.Start(exec.Command(words[0], words[1:]...))
	if err != nil {
		return nil, err
	}
	t := &target{
		p:       p,
		to:      bufio.NewWriterSize(p.In, 1<<16),
		pending: map[uint64]load.Completion{},
		kick:    make(chan struct{}, 1),
		opened:  make(chan struct{}),
		took:    make(chan []time.Duration),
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
		t.mu.Lock()
		err := t.to.Flush()
		t.mu.Unlock()
		if err != nil {
			return // receive reports the error
		}
	}
}

func (t *target) send(words ...any) error {
	t.mu.Lock()
	defer t.mu.Unlock()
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
	var head [13]byte
	for {
		kind, err := in.ReadByte()
		if err != nil {
			return
		}
		switch kind {
		case 'O':
			t.opened <- struct{}{}
		case 'D':
			if _, err := io.ReadFull(in, head[:12]); err != nil {
				return
			}
			id := binary.BigEndian.Uint64(head[:])
			t.mu.Lock()
			c := t.pending[id]
			delete(t.pending, id)
			t.mu.Unlock()
			var failed error
			if rc := int32(binary.BigEndian.Uint32(head[8:])); rc != 0 {
				failed = fmt.Errorf("BookKeeper's result %d", rc)
			}
			c.Done(failed)
		case 'C':
			if _, err := io.ReadFull(in, head[:4]); err != nil {
				return
			}
			all := make([]int64, binary.BigEndian.Uint32(head[:]))
			if err := binary.Read(in, binary.BigEndian, all); err != nil {
				return
			}
			took := make([]time.Duration, len(all))
			for i, ns := range all {
				took[i] = time.Duration(ns)
			}
			t.took <- took
		}
	}
}

var errGone = errors.New("BookKeeper's client ended")

func (t *target) Open(ctx context.Context, logs int) error {
	if err := t.send([]byte{'O'}, uint32(logs)); err != nil {
		return err
	}
	select {
	case <-t.opened:
		return nil
	case <-t.gone:
		return errGone
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

func (t *target) Append(log int, record []byte, c load.Completion) error {
	var head [17]byte
	t.mu.Lock()
	if len(t.pending) >= inFlight {
		t.mu.Unlock()
		return load.ErrRefused
	}
	t.next++
	t.pending[t.next] = c
	head[0] = 'A'
	binary.BigEndian.PutUint32(head[1:], uint32(log))
	binary.BigEndian.PutUint64(head[5:], t.next)
	binary.BigEndian.PutUint32(head[13:], uint32(len(record)))
	_, err1 := t.to.Write(head[:])
	_, err2 := t.to.Write(record)
	t.mu.Unlock()
	select {
	case t.kick <- struct{}{}:
	default:
	}
	return errors.Join(err1, err2)
}

func (t *target) Closed(ctx context.Context, count int, record []byte) ([]time.Duration, error) {
	if err := t.send([]byte{'C'}, uint32(count), uint32(len(record))); err != nil {
		return nil, err
	}
	select {
	case took := <-t.took:
		return took, nil
	case <-t.gone:
		return nil, errGone
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}

func (t *target) Close() error { t.p.Stop(); return nil }
