package main

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"sync"
	"time"

	"github.com/btrlog/btrlog/lab/drills/powercut/checker"
	"github.com/btrlog/btrlog/lab/drills/powercut/guest"
)

// engineCut describes a power cut of the storage engine without a node.
type engineCut struct {
	mode, style string // of the worker
	device      string // "cache" or "flakey"
	roll        bool   // cut just after a switch to a new segment
	lying       bool   // a control: the device ignores flushes
}

func (e *engineCut) name() string {
	n := fmt.Sprintf("lst-%s-%s-%s", e.mode, e.style, e.device)
	if e.roll {
		n += "-roll"
	}
	if e.lying {
		n += "-lying"
	}
	return n
}

// control reports whether the cut is expected to lose data.
func (e *engineCut) control() bool { return e.lying || e.style == guest.StyleClaim }

var engineKinds = []engineCut{
	{mode: "direct", style: guest.StylePipeline, device: "cache", roll: true},
	{mode: "direct", style: guest.StyleURing, device: "cache"},
	{mode: "direct", style: guest.StyleThreads, device: "cache", roll: true},
	{mode: "buffered", style: guest.StyleCommit, device: "cache"},
	{mode: "direct", style: guest.StyleCommit, device: "cache", roll: true},
	{mode: "buffered", style: guest.StylePipeline, device: "cache", roll: true},
	{mode: "direct", style: guest.StylePipeline, device: "cache"},
	{mode: "buffered", style: guest.StyleCommit, device: "flakey"},
	{mode: "buffered", style: guest.StyleSoft, device: "cache"},
	{mode: "direct", style: guest.StyleSoft, device: "cache"},
	{mode: "direct", style: guest.StylePipeline, device: "flakey"},
	{mode: "direct", style: guest.StyleURing, device: "flakey"},
}

// engineControls must lose data. Otherwise the cuts are ineffective.
var engineControls = []engineCut{
	{mode: "buffered", style: guest.StyleClaim, device: "cache"},
	{mode: "buffered", style: guest.StyleClaim, device: "flakey"},
	{mode: "direct", style: guest.StyleCommit, device: "cache", lying: true},
}

// session is one worker, seen from outside.
type session struct {
	lis  net.Listener
	conn net.Conn
	stop chan struct{} // closed when the connection has ended

	mu     sync.Mutex
	opened bool
	failed string
	text   string
	acks   int
	last   guest.Event // the last acknowledgement
	rolls  int
}

// startWorker starts a worker and passes its events to the store's checker.
func (w *world) startWorker(e *engineCut, style string, j *checker.Store, v *checker.Verdict) (*session, error) {
	lis, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	run := uint64(0)
	if style != "" {
		run = j.Run()
	}
	s := &session{lis: lis, stop: make(chan struct{})}
	args := []string{
		guest.AgentPath, "-host", fmt.Sprintf("10.0.2.2:%d", lis.Addr().(*net.TCPAddr).Port),
		"-dir", mountPoint(lstDevice) + "/" + j.Name,
		"-mode", e.mode, "-style", style, "-run", fmt.Sprint(run),
	}
	go s.read(j, v)
	if err := w.do(guest.Order{Do: guest.DoStart, Name: "worker", Args: args}); err != nil {
		lis.Close()
		return nil, err
	}
	if err := within(60*time.Second, func() bool { ok, _ := s.state(); return ok || s.over() }); err != nil {
		return s, fmt.Errorf("the worker does not get under way: %w", err)
	}
	if ok, why := s.state(); !ok {
		return s, fmt.Errorf("the worker has ended: %s; see %s", why, w.m.Console())
	}
	return s, nil
}

func (s *session) state() (opened bool, failed string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.opened, s.failed
}

func (s *session) over() bool {
	select {
	case <-s.stop:
		return true
	default:
		return false
	}
}

func (s *session) progress() (acks, rolls int, last guest.Event) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.acks, s.rolls, s.last
}

// read processes the worker's events. It owns the checker until the connection closes.
func (s *session) read(j *checker.Store, v *checker.Verdict) {
	defer close(s.stop)
	c, err := s.lis.Accept()
	if err != nil {
		return // the session was given up
	}
	s.mu.Lock()
	s.conn = c
	s.mu.Unlock()
	r := json.NewDecoder(bufio.NewReader(c))
	for {
		var e guest.Event
		if err := r.Decode(&e); err != nil {
			return
		}
		now := time.Now()
		s.mu.Lock()
		switch e.Kind {
		case "opened":
			s.opened, s.text = true, e.Text
		case "failed":
			s.failed = e.Text
		case "ack":
			s.acks++
			if s.last.Segment != 0 && e.Segment > s.last.Segment {
				s.rolls++
			}
			s.last = e
		}
		s.mu.Unlock()
		if e.Kind == "ack" || e.Kind == "trim" {
			j.Event(&e, now)
		} else if v != nil {
			j.Found(&e, v)
		}
	}
}

// end waits until the worker's exit closes the connection.
func (s *session) end() error {
	defer s.lis.Close()
	err := within(30*time.Second, s.over)
	if err != nil {
		s.mu.Lock()
		if s.conn != nil {
			s.conn.Close()
		}
		s.mu.Unlock()
		return fmt.Errorf("the worker's connection stays open: %w", err)
	}
	return nil
}

// engineCut cuts the device under a writing worker, and checks the store with a second worker.
func (w *world) engineCut(e *engineCut, rec *record) error {
	name := e.mode
	if e.control() {
		name = e.name() // do not reuse a store that a control has damaged
	}
	j := w.stores[name]
	if j == nil {
		j = checker.NewStore(name)
		w.stores[name] = j
	}
	d := w.disks[lstDevice]
	d.SetLying(e.lying)
	defer d.SetLying(false)
	ignored := new(checker.Verdict)
	s, err := w.startWorker(e, e.style, j, ignored)
	if err != nil {
		return err
	}
	j.Forget()
	start, _, _ := s.progress()
	if err := w.awaitMoment(e, s); err != nil {
		return errors.Join(err, w.do(guest.Order{Do: guest.DoKill, Names: []string{"worker"}}))
	}
	devices, worker := []string{lstDevice}, []string{"worker"}
	if e.device == "cache" {
		w.freeze(rec, devices)
	} else {
		rec.cutAt = time.Now()
		if err := w.do(guest.Order{Do: guest.DoSuspend, Names: devices}); err != nil {
			return err
		}
	}
	time.Sleep(100 * time.Millisecond) // let pending acks arrive; late ones are valid too, because the device is frozen
	if err := w.do(guest.Order{Do: guest.DoKill, Names: worker}); err != nil {
		return err
	}
	if e.device == "cache" {
		d.Release()
	} else if err := w.do(guest.Order{Do: guest.DoDrop, Names: devices}); err != nil {
		return err
	}
	if err := w.do(guest.Order{Do: guest.DoWait, Names: worker}); err != nil {
		return err
	}
	if err := s.end(); err != nil {
		return err
	}
	acks, _, last := s.progress()
	rec.LastAck = fmt.Sprintf("%d:%d", last.Segment, last.Offset)
	rec.LoadRecords = uint64(acks - start)
	if err := w.unmount(devices...); err != nil {
		return err
	}
	if e.device == "cache" {
		d.PowerOn()
	} else if err := w.do(guest.Order{Do: guest.DoPass, Names: devices}); err != nil {
		return err
	}
	if err := w.mount(devices...); err != nil {
		return err
	}
	return w.judgeEngine(e, j, rec)
}

func (w *world) judgeEngine(e *engineCut, j *checker.Store, rec *record) error {
	v := new(checker.Verdict)
	s, err := w.startWorker(e, "", j, v)
	if s != nil {
		err = errors.Join(err, s.end())
		rec.Recovery = s.text
	}
	if err == nil {
		err = w.do(guest.Order{Do: guest.DoWait, Names: []string{"worker"}})
	}
	if err != nil {
		v.Problems = append(v.Problems, err.Error())
	}
	j.Finish(rec.cutAt, v)
	rec.Verdicts = append(rec.Verdicts, *v)
	return nil
}

// awaitMoment waits until it is time to cut.
func (w *world) awaitMoment(e *engineCut, s *session) error {
	least := 60 + w.rng.IntN(400)
	err := within(90*time.Second, func() bool { n, _, _ := s.progress(); return n >= least || s.over() })
	if err != nil || !e.roll || s.over() {
		return err
	}
	// The offset shows how close the store is to starting a new segment file. The freeze method
	// then counts requests from that point.
	near := int64(guest.WorkerSegmentBytes - (4+w.rng.IntN(12))<<10)
	return within(90*time.Second, func() bool {
		_, _, last := s.progress()
		return last.Offset >= near || s.over()
	})
}
