package benchcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/base/parallel"
	"github.com/btrlog/btrlog/internal/cli"
	"github.com/btrlog/btrlog/lab/loadgen"
)

// kind marks the logs, so that no program appends to one, and operators know what a kill has left.
const kind = "bench"

// scratchLogs are the logs of one run. Their names have 64 random bits, and they are opened and
// deleted only by their ids, so no other log is ever touched.
type scratchLogs struct {
	client *btrlog.Client
	grant  *auth.Grant // nil if the credentials state none
	stem   string      // of all names
	logs   []scratchLog
}

type scratchLog struct {
	btrlog.LogInfo // has only the name until the log is known to exist
	// mayExist is set from the request to create the log until the log is known to be gone.
	mayExist bool
	writer   *btrlog.Writer // nil unless it is open
}

func newScratchLogs(client *btrlog.Client, prefix string, grant *auth.Grant, count int) *scratchLogs {
	if prefix == "" && grant != nil && !grant.CoversAll() {
		prefix = cmp.Or(grant.Prefix, grant.Tenant+".")
	}
	s := &scratchLogs{
		client: client.As(btrlog.Mark{Kind: kind}),
		grant:  grant,
		stem:   fmt.Sprintf("%s%s-%016x-", prefix, kind, cli.Random64()),
		logs:   make([]scratchLog, count),
	}
	for i := range s.logs {
		s.logs[i].Name = fmt.Sprint(s.stem, i+1)
	}
	return s
}

// checkRights keeps the command from creating a log that it could not delete.
func (s *scratchLogs) checkRights(ctx context.Context) error {
	const rights = btrlog.RightCreate | btrlog.RightAppend | btrlog.RightDelete
	longest := s.logs[len(s.logs)-1].Name
	if err := s.client.CheckRights(ctx, longest, rights); err != nil {
		return err
	}
	// A client with the store's URL asks no node before it creates a log.
	for _, op := range []auth.Ops{auth.Create, auth.Append, auth.Delete} {
		if s.grant != nil && !s.grant.Allows(op, longest) {
			return fmt.Errorf("nothing was measured: the log %s needs %v, but the credentials allow only %v",
				longest, rights, s.grant)
		}
	}
	return nil
}

func (s *scratchLogs) each(ctx context.Context, work func(ctx context.Context, i int) error) error {
	return parallel.Each(ctx, loadgen.Openers, parallel.Indexes(s.logs), work)
}

func (s *scratchLogs) create(ctx context.Context, shape btrlog.LogOptions) error {
	return s.each(ctx, func(ctx context.Context, i int) error {
		log := &s.logs[i]
		// An abandoned request could create its log after remove has looked for it.
		info, err := s.client.Create(context.WithoutCancel(ctx), log.Name, shape)
		if err == nil {
			log.LogInfo = info
		}
		log.mayExist = !errors.Is(err, btrlog.ErrExists) && !errors.Is(err, btrlog.ErrInvalid)
		return err
	})
}

// open returns a new writer of a log, which lasts until closeWriters.
func (s *scratchLogs) open(ctx context.Context, i int) (_ *btrlog.Writer, err error) {
	log := &s.logs[i]
	log.writer, err = s.client.OpenWriter(ctx, log.Name, btrlog.WriterOptions{Log: log.ID})
	return log.writer, err
}

func (s *scratchLogs) closeWriters(ctx context.Context) error {
	return s.each(ctx, func(ctx context.Context, i int) error {
		w := s.logs[i].writer
		if w == nil {
			return nil
		}
		s.logs[i].writer = nil
		return w.Close(ctx)
	})
}

// remove deletes the logs. It gives up when the cluster does not answer, because each further log
// would take as long to fail.
func (s *scratchLogs) remove(ctx context.Context) error {
	atOnce, cancel := context.WithCancel(ctx)
	cancel()
	for _, log := range s.logs {
		if log.writer != nil {
			_ = log.writer.Close(atOnce) // nobody needs its last records
		}
	}

	failures := make([]error, len(s.logs))
	outage := s.each(ctx, func(ctx context.Context, i int) error {
		failures[i] = s.removeOne(ctx, &s.logs[i])
		if errors.Is(failures[i], btrlog.ErrUnavailable) {
			return failures[i]
		}
		return nil
	})
	return cmp.Or(outage, cmp.Or(failures...))
}

func (s *scratchLogs) removeOne(ctx context.Context, log *scratchLog) (err error) {
	if !log.mayExist {
		return nil
	}
	info := log.LogInfo
	if info.ID == 0 { // a creation that has failed may still have had its effect
		info, err = s.client.Info(ctx, log.Name)
	}
	if err == nil {
		err = s.client.DeleteLog(ctx, info, btrlog.Terms{})
	}
	if err != nil && !errors.Is(err, btrlog.ErrNotFound) {
		return err
	}
	log.mayExist = false
	return nil
}

// leftBehind describes a failure of remove, after that of the run if there was one.
func (s *scratchLogs) leftBehind(ofRun, ofRemove error) error {
	left := slices.DeleteFunc(slices.Clone(s.logs), func(log scratchLog) bool { return !log.mayExist })
	text := fmt.Sprintf("%s may be left: %s", cli.Plural(int64(len(left)), "log"), cli.Message(ofRemove))
	if ofRun != nil {
		text = cli.Message(ofRun) + "; " + text
	}
	return cli.AsOutcome(cli.Hint(errors.New(text), s.advice()))
}

func (s *scratchLogs) advice() string {
	return "'btrlog log list --prefix " + s.stem + "' shows what is left, and 'btrlog log delete' deletes it"
}
