package cluster

import (
	"fmt"
	"math/rand/v2"
	"sync"
	"syscall"
	"time"

	"github.com/btrlog/btrlog/lst/vfs"
)

// Jitter describes a random delay for every synced write. The delay is exponentially distributed,
// with occasional stalls of uniformly distributed length. Each node has its own seed. The zero
// value adds no delay.
type Jitter struct {
	// Constant is added to every delay.
	Constant time.Duration

	Mean                 time.Duration
	StallChance          float64
	StallLeast, StallMax time.Duration
	Seed                 uint64
}

// String names the distribution.
func (j Jitter) String() string {
	if j == (Jitter{Seed: j.Seed}) {
		return "none"
	}
	return fmt.Sprintf("exponential with a mean of %v, plus a stall of %v to %v (uniform) in %g %% of the writes",
		j.Mean, j.StallLeast, j.StallMax, j.StallChance*100)
}

// jitterFS is a file system that delays synced writes.
type jitterFS struct {
	vfs.FS
	j Jitter

	mu  sync.Mutex
	rng *rand.Rand
}

func newJitterFS(below vfs.FS, j Jitter) *jitterFS {
	return &jitterFS{FS: below, j: j, rng: rand.New(rand.NewPCG(j.Seed, 2))}
}

func (f *jitterFS) draw() time.Duration {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.j.Draw(f.rng)
}

// Draw returns one random delay.
func (j Jitter) Draw(rng *rand.Rand) time.Duration {
	d := j.Constant + time.Duration(rng.ExpFloat64()*float64(j.Mean))
	if rng.Float64() < j.StallChance {
		d += j.StallLeast + time.Duration(rng.Float64()*float64(j.StallMax-j.StallLeast))
	}
	return d
}

const prSetTimerslack = 29

// wait blocks the shard's thread in the kernel, as a slow device would.
func (f *jitterFS) wait() {
	d := f.draw()
	_, _, _ = syscall.RawSyscall(syscall.SYS_PRCTL, prSetTimerslack, 1, 0) // without it some 50 µs late
	ts := syscall.NsecToTimespec(int64(d))
	for syscall.Nanosleep(&ts, &ts) == syscall.EINTR {
	}
}

func (f *jitterFS) Create(name string, flag vfs.Flag) (vfs.File, error) {
	return f.wrap(flag)(f.FS.Create(name, flag))
}

func (f *jitterFS) Open(name string, flag vfs.Flag) (vfs.File, error) {
	return f.wrap(flag)(f.FS.Open(name, flag))
}

func (f *jitterFS) wrap(flag vfs.Flag) func(vfs.File, error) (vfs.File, error) {
	return func(file vfs.File, err error) (vfs.File, error) {
		if err != nil || flag&vfs.ReadOnly != 0 {
			return file, err
		}
		return &jitterFile{file, f, flag&vfs.DSync != 0}, nil
	}
}

type jitterFile struct {
	vfs.File
	fs    *jitterFS
	dsync bool
}

// Fd returns an invalid descriptor, so that no write can bypass the delay.
func (f *jitterFile) Fd() uintptr { return ^uintptr(0) }

func (f *jitterFile) WriteAt(p []byte, off int64) (int, error) {
	n, err := f.File.WriteAt(p, off)
	if f.dsync {
		f.fs.wait()
	}
	return n, err
}

func (f *jitterFile) Sync() error {
	err := f.File.Sync()
	f.fs.wait()
	return err
}
