package benchcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/lab/loadgen"
)

// warmup returns how long a part runs before it measures.
func (o *options) warmup() time.Duration { return min(o.length/10, time.Second) }

// measure creates the logs, and runs the parts. The top rate comes last, because the nodes go on
// archiving its records. After a failure, the report has the parts that have finished.
func (o *options) measure(ctx context.Context, logs *scratchLogs, status progress) (report, error) {
	if err := status.during("creating the logs", 0, func() error { return logs.create(ctx, o.shape) }); err != nil {
		return report{}, err
	}
	shape := logs.logs[0].Options
	r := report{
		Replicas: shape.Replicas, WriteQuorum: shape.WriteQuorum, RecordBytes: int(o.size), Logs: o.logs,
		Seconds: o.length.Seconds(),
	}

	for _, part := range []struct {
		name, doing string
		run         func(context.Context, *scratchLogs, *report) error
	}{
		{partLone, "measuring a lone commit", o.measureLone},
		{partLoad, "measuring under load", o.measureLoad},
		{partTop, "measuring the top rate", o.measureTop},
	} {
		if !o.runs(part.name) {
			continue
		}
		err := status.during(part.doing, o.length, func() error {
			longer := r
			if err := cmp.Or(part.run(ctx, logs, &longer), ctx.Err()); err != nil {
				return err
			}
			r = longer
			return logs.closeWriters(ctx)
		})
		if err != nil {
			return r, fmt.Errorf("%s: %w", part.doing, err)
		}
	}
	return r, nil
}

func (o *options) measureLoad(ctx context.Context, logs *scratchLogs, r *report) error {
	p, err := loadgen.Run(ctx, &loadgen.Writers{OpenLog: logs.open}, loadgen.Plan{
		Rate: float64(o.rate), Logs: o.logs, RecordBytes: int(o.size),
		Warmup: o.warmup(), Length: o.length, Interval: o.length, Patient: true,
	})
	if err != nil {
		return err
	}
	if p.FirstErr != "" {
		return errors.New(p.FirstErr)
	}
	r.Load = &underLoad{
		Rate: o.rate, Offered: p.Offered, Completed: p.Completed, InTime: p.InTime, KeptUp: p.KeptUp(),
		Quantiles: p.Quantiles, LateP99: p.LateP99,
	}
	return nil
}

func (o *options) measureTop(ctx context.Context, logs *scratchLogs, r *report) error {
	writers := make([]*btrlog.Writer, o.logs)
	err := logs.each(ctx, func(ctx context.Context, i int) (err error) {
		writers[i], err = logs.open(ctx, i)
		return err
	})
	if err != nil {
		return err
	}
	window := o.logs * writers[0].Info().Window
	flood := loadgen.Flood{Logs: o.logs, RecordBytes: int(o.size), Window: window, Length: o.length}
	rate, err := flood.RunOn(ctx, writers)
	r.Top = &topRate{Appends: rate, Bytes: rate * float64(o.size)}
	return err
}
