// Package filter runs a WebAssembly module in front of a sink. The module exports its memory and
//
//	buffer(size: i32) -> i32
//	filter(lsn: i64, position: i64, size: i32) -> i64
//
// For each record, the host asks buffer for the address of that many bytes, writes the record
// there, and calls filter. That returns −1 to drop the record, or the output's address × 2³² + its
// size. Any other negative number is an error.
//
// A module may import WASI. It gets true random bytes from it, but no files, network, environment
// or true time. An exporter starts the module anew at any record, so it must keep nothing from one
// record to the next. After a crash, it may see a record again. Its output may then differ, and
// only one of the two reaches the sink.
package filter

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/tetratelabs/wazero"
	"github.com/tetratelabs/wazero/api"
	wasi "github.com/tetratelabs/wazero/imports/wasi_snapshot_preview1"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/streams/export"
)

// Limits bounds a module. The defaults are 128 MiB and one second.
type Limits struct {
	MemoryBytes int64         // at most 2 GiB
	Time        time.Duration // for each record; a pause of the whole process does not count
}

const (
	pageBytes = 64 << 10
	// dropped is what the module returns for a record that has no output.
	dropped = -1
	// outputBytes is the size at which a batch is passed on early, because a filter may inflate it.
	outputBytes = 64 << 20
)

// Filter is a compiled module. It can serve many sinks at once.
type Filter struct {
	runtime wazero.Runtime
	module  wazero.CompiledModule
	limits  Limits
	digest  [sha256.Size]byte
}

// Compile checks and compiles a module. The caller must close the result.
func Compile(ctx context.Context, wasm []byte, l Limits) (*Filter, error) {
	l = Limits{MemoryBytes: cmp.Or(l.MemoryBytes, 128<<20), Time: cmp.Or(l.Time, time.Second)}
	if l.MemoryBytes < pageBytes || l.MemoryBytes > 2<<30 || l.Time < 0 {
		return nil, fmt.Errorf("%w: a filter needs 64 KiB to 2 GiB of memory, and some time", btrlog.ErrInvalid)
	}
	config := wazero.NewRuntimeConfig().
		WithCloseOnContextDone(true). // or a module in an endless loop would outlast its time
		WithMemoryLimitPages(uint32(l.MemoryBytes / pageBytes))
	f := &Filter{limits: l, digest: sha256.Sum256(wasm), runtime: wazero.NewRuntimeWithConfig(ctx, config)}
	wasm, err := boundTables(wasm)
	if err == nil {
		_, err = wasi.Instantiate(ctx, f.runtime)
	}
	if err == nil {
		f.module, err = f.runtime.CompileModule(ctx, wasm)
	}
	if err == nil && (f.signature("buffer") != "i32 i32" || f.signature("filter") != "i64i64i32 i64" ||
		len(f.module.ExportedMemories()) == 0) {
		err = errors.New("it must export its memory, buffer(i32) -> i32 and filter(i64, i64, i32) -> i64")
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("the filter is unusable: %w", err), f.Close(ctx))
	}
	return f, nil
}

// signature spells the types of an exported function's parameters and results, such as "i64i32
// i64". It returns "" if there is no such function.
func (f *Filter) signature(name string) (text string) {
	if d := f.module.ExportedFunctions()[name]; d != nil {
		for _, types := range [][]api.ValueType{d.ParamTypes(), d.ResultTypes()} {
			for _, t := range types {
				text += api.ValueTypeName(t)
			}
			text += " "
		}
	}
	return strings.TrimSpace(text)
}

// SHA256 returns the digest of the module's file, in hexadecimal.
func (f *Filter) SHA256() string { return fmt.Sprintf("%x", f.digest) }

// Close releases the module and all its instances.
func (f *Filter) Close(ctx context.Context) error { return f.runtime.Close(ctx) }

// Before returns a sink that passes the filter's output on. If the filter fails on a record, the
// next sink gets all before that one, and the export ends there.
func (f *Filter) Before(next export.Sink) export.Sink { return &sink{Filter: f, next: next} }

// sink has an instance of its own, so sinks of one Filter share no memory.
type sink struct {
	*Filter
	next           export.Sink
	instance       api.Module
	buffer, filter api.Function
	clock          clock
	printed        printed
	records        []btrlog.Record // the output for the batch in progress
	data           []byte          // of records
}

// Resume starts a new instance, because a timeout closes the old one, and a trap may leave it in
// any state.
func (s *sink) Resume(ctx context.Context, log btrlog.LogInfo) (btrlog.LSN, error) {
	if err := s.start(ctx); err != nil {
		return 0, err
	}
	return s.next.Resume(ctx, log)
}

// Release implements [export.Releaser]. The instance goes too, because it takes megabytes even for
// a log that is idle.
func (s *sink) Release() {
	s.stop()
	s.records = nil
	s.data = nil
	s.printed = nil
	if next, ok := s.next.(export.Releaser); ok {
		next.Release()
	}
}

// stop closes the instance, if there is one.
func (s *sink) stop() {
	if s.instance != nil {
		_ = s.instance.Close(context.Background()) // it has nothing to lose
	}
	s.instance = nil
	s.buffer = nil
	s.filter = nil
}

// start replaces the instance by a new one.
func (s *sink) start(ctx context.Context) error {
	s.stop()
	s.clock = clock{}
	s.printed = s.printed[:0]
	config := wazero.NewModuleConfig().
		WithName("").
		WithStartFunctions("_initialize").
		WithStderr(&s.printed).
		WithRandSource(rand.Reader).
		WithNanotime(s.clock.read, 1).
		WithNanosleep(s.clock.sleep)

	limited, w := watch(ctx, max(s.limits.Time, 10*time.Second))
	defer w.stop()
	instance, err := s.runtime.InstantiateModule(limited, s.module, config)
	if err != nil {
		cause := s.explain(cmp.Or(context.Cause(limited), err))
		return cmp.Or(ctx.Err(), fmt.Errorf("the filter does not start: %s", cause))
	}
	s.instance = instance
	s.buffer = instance.ExportedFunction("buffer")
	s.filter = instance.ExportedFunction("filter")
	return nil
}

// explain describes a failure of the module without its stack trace.
func (s *sink) explain(err error) string {
	cause, _, _ := strings.Cut(err.Error(), "\n")
	if len(s.printed) > 0 {
		cause += fmt.Sprintf(", after it printed %q", s.printed.lastWords())
	}
	return fmt.Sprintf("%s; its limits are %v a record and %g MiB of memory", cause, s.limits.Time,
		float64(s.limits.MemoryBytes)/(1<<20))
}

// Write passes the batch on with the same range of LSNs, so that the next sink also makes progress
// over dropped records. It may split the batch.
func (s *sink) Write(ctx context.Context, b export.Batch) error {
	if s.instance == nil {
		if err := s.start(ctx); err != nil {
			return err
		}
	}
	done, failure := s.applyAll(ctx, b.Records)
	if done == len(b.Records) {
		b.Records = s.records
		return s.next.Write(ctx, b)
	}

	// The filter has failed on this record, or the output is large. What precedes it is complete
	// either way.
	lsn := b.Records[done].LSN
	if lsn > b.First {
		if err := s.next.Write(ctx, export.Batch{First: b.First, Last: lsn - 1, Records: s.records}); err != nil {
			return err
		}
	}
	if failure != nil {
		return cmp.Or(ctx.Err(), fmt.Errorf("the filter fails on LSN %d: %s", lsn, s.explain(failure)))
	}
	return s.Write(ctx, export.Batch{First: lsn, Last: b.Last, Records: b.Records[done:]})
}

// applyAll replaces s.records by the output for some records, and returns how many it has done. It
// stops at a failure, and when the output is large.
func (s *sink) applyAll(ctx context.Context, records []btrlog.Record) (done int, err error) {
	s.records = s.records[:0]
	s.data = s.data[:0]
	ctx, w := watch(ctx, s.limits.Time)
	defer w.stop()
	for ; done < len(records) && len(s.data) < outputBytes; done++ {
		if err := s.apply(ctx, w, records[done]); err != nil {
			return done, err
		}
	}
	return done, nil
}

// apply runs the module on one record, and adds its output to s.records.
func (s *sink) apply(ctx context.Context, w *watchdog, r btrlog.Record) error {
	s.clock.advance(perRecord)
	s.printed = s.printed[:0]
	// A call takes its arguments from the stack, and leaves its result in stack[0].
	stack := []uint64{uint64(len(r.Data)), 0, 0}
	if err := s.buffer.CallWithStack(ctx, stack); err != nil {
		return cmp.Or(context.Cause(ctx), err)
	}
	if !s.instance.Memory().Write(uint32(stack[0]), r.Data) {
		return errors.New("its buffer is outside its memory")
	}
	stack[0] = uint64(r.LSN)
	stack[1] = uint64(r.Position)
	stack[2] = uint64(len(r.Data))
	if err := s.filter.CallWithStack(ctx, stack); err != nil {
		return cmp.Or(context.Cause(ctx), err)
	}
	if err := w.endStep(); err != nil {
		return err
	}
	result := int64(stack[0])
	output, inside := s.instance.Memory().Read(uint32(result>>32), uint32(result))
	switch {
	case result == dropped:
	case result < 0:
		return fmt.Errorf("it returned the error %d", result)
	case !inside || len(output) > outputBytes:
		return errors.New("its output is outside its memory, or above 64 MiB")
	default:
		s.data = append(s.data, output...) // the next call may overwrite the module's memory
		r.Data = s.data[len(s.data)-len(output):]
		s.records = append(s.records, r)
	}
	return nil
}
