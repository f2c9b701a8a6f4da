package peers

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"go.etcd.io/bbolt"

	"github.com/btrlog/btrlog/lst"
	"github.com/btrlog/btrlog/lst/lstbench"
)

const reopenVariable = "BTRLOG_PEERS_REOPEN"

// reopenJob is what a new process does with a store that another one has closed.
type reopenJob struct {
	Dir    string
	Bolt   bool // bbolt, otherwise lst
	Direct bool // of lst
	Read   uint64
	Next   uint64 // the record to append
}

// reopened contains the timings of a reopenJob. Process startup is excluded.
type reopened struct {
	Open, Read, Append time.Duration // each from the end of the one before
	Bytes              int64         // lst: replayed
	Records            int           // lst: replayed
}

func (r reopened) total() time.Duration { return r.Open + r.Read + r.Append }

func reopenChild() {
	text := os.Getenv(reopenVariable)
	if text == "" {
		return
	}
	var j reopenJob
	err := json.Unmarshal([]byte(text), &j)
	if err == nil {
		var r reopened
		if j.Bolt {
			r, err = j.bolt()
		} else {
			r, err = j.lst()
		}
		if err == nil {
			err = json.NewEncoder(os.Stdout).Encode(r)
		}
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	os.Exit(0)
}

func (j reopenJob) check(got []byte) error {
	want := make([]byte, recordBytes)
	if Record(want, j.Read); !bytes.Equal(got, want) {
		return fmt.Errorf("record %d has %d other bytes", j.Read, len(got))
	}
	return nil
}

func (j reopenJob) options() lst.Options {
	if j.Direct {
		return lst.Options{Mode: lst.Direct}
	}
	return lst.Options{}
}

func (j reopenJob) lst() (r reopened, err error) {
	next := make([]byte, recordBytes)
	Record(next, j.Next)

	begin := time.Now()
	s, rep, err := lst.Open(j.Dir, j.options())
	if err != nil {
		return r, err
	}
	opened := time.Now()
	got, err := s.View().Get(lstStream(1), j.Read-1, nil)
	if err != nil {
		return r, errors.Join(err, s.Close())
	}
	read := time.Now()
	var b lst.Batch
	b.Append(lstStream(1), j.Next-1, next)
	_, err = s.Commit(&b, lst.Forced)
	appended := time.Now()

	r = reopened{opened.Sub(begin), read.Sub(opened), appended.Sub(read), rep.ReplayedBytes, rep.ReplayedRecords}
	return r, errors.Join(err, j.check(got), s.Close())
}

func (j reopenJob) bolt() (r reopened, err error) {
	next := make([]byte, recordBytes)
	Record(next, j.Next)
	got := make([]byte, 0, recordBytes)

	begin := time.Now()
	db, err := bbolt.Open(filepath.Join(j.Dir, "bolt"), 0o644, nil)
	if err != nil {
		return r, err
	}
	opened := time.Now()
	err = db.View(func(tx *bbolt.Tx) error {
		got = append(got, tx.Bucket(bucket).Get(key(j.Read))...)
		return nil
	})
	if err != nil {
		return r, errors.Join(err, db.Close())
	}
	read := time.Now()
	err = db.Update(func(tx *bbolt.Tx) error { return tx.Bucket(bucket).Put(key(j.Next), next) })
	appended := time.Now()

	r = reopened{Open: opened.Sub(begin), Read: read.Sub(opened), Append: appended.Sub(read)}
	return r, errors.Join(err, j.check(got), db.Close())
}

// fill writes the records 1 to n, and closes the store.
func (j reopenJob) fill(n uint64, progress func() error) error {
	const batch = 1000
	recs := make([][]byte, batch)
	for i := range recs {
		recs[i] = make([]byte, recordBytes)
	}
	write, done, err := j.writer()
	if err != nil {
		return err
	}
	for from := uint64(1); from <= n && err == nil; from += batch {
		for i := range recs {
			Record(recs[i], from+uint64(i))
		}
		err = errors.Join(write(from, recs[:min(batch, n+1-from)]), progress())
	}
	return errors.Join(err, done())
}

func (j reopenJob) writer() (write func(from uint64, recs [][]byte) error, done func() error, err error) {
	if !j.Bolt {
		s, _, err := lst.Open(j.Dir, j.options())
		if err != nil {
			return nil, nil, err
		}
		var b lst.Batch
		return func(from uint64, recs [][]byte) error {
			b.Reset()
			for i, r := range recs {
				b.Append(lstStream(1), from-1+uint64(i), r)
			}
			_, err := s.Commit(&b, lst.Acknowledged)
			return err
		}, s.Close, nil
	}
	if err := os.MkdirAll(j.Dir, 0o755); err != nil {
		return nil, nil, err
	}
	db, err := bbolt.Open(filepath.Join(j.Dir, "bolt"), 0o644, nil)
	if err != nil {
		return nil, nil, err
	}
	db.NoSync = true
	return func(from uint64, recs [][]byte) error {
			return db.Update(func(tx *bbolt.Tx) error {
				b, err := tx.CreateBucketIfNotExists(bucket)
				for i, r := range recs {
					err = errors.Join(err, b.Put(key(from+uint64(i)), r))
				}
				return err
			})
		}, func() error {
			return errors.Join(db.Sync(), db.Close())
		}, nil
}

// run does the job in a process of its own.
func (j reopenJob) run(args []string) (r reopened, err error) {
	self, err := os.Executable()
	if err != nil {
		return r, err
	}
	if err := warm(j.Dir); err != nil {
		return r, err
	}
	text, err := json.Marshal(j)
	if err != nil {
		return r, err
	}
	cmd := exec.Command(self, args...)
	cmd.Env = append(os.Environ(), reopenVariable+"="+string(text))
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return r, fmt.Errorf("%w: %s", err, strings.TrimSpace(stderr.String()))
	}
	return r, json.Unmarshal(out, &r)
}

// warm reads the files of a store into the page cache, because direct writes bypassed the cache.
func warm(dir string) error {
	return filepath.WalkDir(dir, func(path string, e os.DirEntry, err error) error {
		if err != nil || e.IsDir() {
			return err
		}
		f, err := os.Open(path)
		if err != nil {
			return err
		}
		defer f.Close()
		_, err = io.Copy(io.Discard, f)
		return err
	})
}

// Reopen compares the restart times of lst and bbolt. A new process opens a cleanly closed store of
// a million records, reads one record and durably appends another. The args must make this program
// call Child.
func (b *Bench) Reopen(args ...string) ([]lstbench.Result, error) {
	const records = 1_000_000
	b.runs++
	dir := filepath.Join(b.Dir, fmt.Sprintf("reopen-%d", b.runs))
	defer os.RemoveAll(dir)
	bolt := reopenJob{Dir: filepath.Join(dir, "bbolt"), Bolt: true}
	buffered := reopenJob{Dir: filepath.Join(dir, "buffered")}
	direct := reopenJob{Dir: filepath.Join(dir, "direct"), Direct: true}
	for i, j := range []reopenJob{bolt, buffered, direct} {
		if err := j.fill(records, func() error { return b.progress("reopen: fill")(i, 3) }); err != nil {
			return nil, err
		}
	}
	random := rand.New(rand.NewPCG(b.Seed, 4))
	next := map[string]uint64{}
	var all []lstbench.Result
	for _, ours := range []reopenJob{buffered, direct} {
		parts := map[bool][3][]float64{}
		worst := reopened{}
		side := func(j reopenJob) lstbench.Side {
			return func(int) (time.Duration, error) {
				next[j.Dir]++
				j.Read, j.Next = 1+random.Uint64N(records), records+next[j.Dir]
				r, err := j.run(args)
				p := parts[j.Bolt]
				for i, d := range []time.Duration{r.Open, r.Read, r.Append} {
					p[i] = append(p[i], float64(d)/1e3)
				}
				parts[j.Bolt] = p
				worst.Bytes, worst.Records = max(worst.Bytes, r.Bytes), max(worst.Records, r.Records)
				return r.total(), err
			}
		}
		mode := "buffered"
		if ours.Direct {
			mode = "direct"
		}
		res := lstbench.Result{Row: "peers-reopen", Device: b.Device, Must: &lstbench.Limit{Value: 3},
			What: "open after a clean close, first read and first synced append, " + mode +
				" mode, relative to bbolt",
			Mode: "lst: " + mode + ", Forced; bbolt: default options, Update",
			Counted: "each block runs in a new process, whose startup is not timed. " +
				"Both stores have 1,000,000 records of 128 bytes and were closed cleanly. The page cache is warm. " +
				"The value is the ratio of the medians"}
		x, err := lstbench.Interleave(b.Blocks, side(ours), side(bolt), b.progress("reopen "+mode))
		if err != nil {
			return all, err
		}
		res.SetRatio(x, "lst", "bbolt", 1)
		for _, isBolt := range []bool{false, true} {
			p, name := parts[isBolt], "lst"
			if isBolt {
				name = "bbolt"
			}
			res.Note("%s: open %.0f µs, read %.0f µs, append %.0f µs, medians of each", name,
				lstbench.Quantile(p[0], .5), lstbench.Quantile(p[1], .5), lstbench.Quantile(p[2], .5))
		}
		res.Note("replayed by lst: at most %d bytes and %d records", worst.Bytes, worst.Records)
		res.Judge()
		all = append(all, res)
	}
	return all, nil
}
