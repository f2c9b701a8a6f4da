package node

import (
	"context"
	"time"

	"github.com/btrlog/btrlog/internal/base/sparselog"
	"github.com/btrlog/btrlog/internal/node/datadir"
	"github.com/btrlog/btrlog/internal/shard/archiver"
	"github.com/btrlog/btrlog/internal/shard/archiver/work"
)

// crew archives the shards of one disk, with its own queue, workers and packer. They all read that
// disk and wait for its shards. If the disks shared them, one that hangs would soon hold them all.
type crew struct {
	jobs chan job
	// wake asks the packer for a round soon. hurry starts one at once, so that a full shard can
	// drop the archived records.
	wake, hurry chan struct{}
	// queued is signalled with each job that is new or has ended; see lendSpares.
	queued chan struct{}
}

// crewHost is what the crews need of the node.
type crewHost interface {
	newWorker(*crew) *work.Worker
	packing() bool
	packLoop(context.Context, *crew, *work.Worker)
}

// crewPool runs the crews of all disks, and lends them spare workers.
type crewPool struct {
	host         crewHost
	cfg          *Config
	log          *sparselog.Logger
	flusher      *flusher
	storeLatency func() time.Duration
	spawn        func(func()) // starts a goroutine for which Close waits

	byDisk map[*datadir.Disk]*crew
	link   linkGauge
}

// newCrews returns a crew for each disk.
func newCrews(disks []*datadir.Disk) map[*datadir.Disk]*crew {
	crews := map[*datadir.Disk]*crew{}
	for _, d := range disks {
		crews[d] = &crew{
			jobs:   make(chan job, maxJobs),
			wake:   make(chan struct{}, 1),
			hurry:  make(chan struct{}, 1),
			queued: make(chan struct{}, 1),
		}
	}
	return crews
}

// signal wakes whoever waits at c, which must be buffered. It never blocks.
func signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// tasks returns the workers and packers of all crews.
func (p *crewPool) tasks() (tasks []task) {
	for _, c := range p.byDisk {
		worker := p.host.newWorker(c)
		for range p.cfg.FlushWorkers {
			tasks = append(tasks, func(ctx context.Context) { p.flushLoop(ctx, c, worker) })
		}
		tasks = append(tasks, func(ctx context.Context) { p.lendSpares(ctx, c, worker) })
		if p.host.packing() {
			tasks = append(tasks, func(ctx context.Context) { p.host.packLoop(ctx, c, worker) })
		}
	}
	return tasks
}

// flushLoop carries out a crew's jobs until ctx ends.
func (p *crewPool) flushLoop(ctx context.Context, c *crew, w *work.Worker) {
	for {
		select {
		case <-ctx.Done():
			return
		case j := <-c.jobs:
			p.carryOut(ctx, w, j)
		}
	}
}

func (p *crewPool) carryOut(ctx context.Context, w *work.Worker, j job) {
	f := p.flusher
	f.running.Add(1)
	began := time.Now()
	w.Archive.Expect(j.Segment, j.sums)
	objects, err := w.Do(ctx, j.Job, j.view)
	r := work.ResultOfJob(&j.Job, objects, err)
	f.running.Add(-1)
	f.note(p.log, &r)
	p.link.noteEnded(uploadBytes(&j.Job), time.Since(began), r.Outcome == archiver.Done)
	signal(j.thread.crew().queued)
	j.thread.notify(jobEnded(r.Report))
}

// waitingJobs returns the number of jobs that wait for a worker.
func (p *crewPool) waitingJobs() (jobs int64) {
	for _, c := range p.byDisk {
		jobs += int64(len(c.jobs))
	}
	return jobs
}

// crew returns the crew of the disk that has the thread's store now.
func (t *thread) crew() *crew { return t.store.Load().crew }
