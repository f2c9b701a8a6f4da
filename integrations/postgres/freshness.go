package postgres

import (
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/metrics"
)

// The ages from which doctor warns. They are those of deploy/monitoring/postgres-alerts.yml.
const (
	oldBackup       = 8 * 24 * time.Hour
	oldVerification = 32 * 24 * time.Hour
	// freshnessEvery is how often a receiver that is scraped reads the ages.
	freshnessEvery = time.Minute
)

// Freshness says how recently a log was backed up and verified.
type Freshness struct {
	// LastBackup is when the newest backup without damage ended. It is zero if there is none.
	LastBackup    time.Time     `json:"last_backup,omitzero"`
	Verifications Verifications `json:"verifications"`

	created time.Time // of the log
}

func (s *Snapshot) freshness(ctx context.Context) (f Freshness, err error) {
	backups, err := s.Backups(ctx)
	if err != nil {
		return f, err
	}
	for _, b := range backups {
		if !b.Damaged && b.Finished.After(f.LastBackup) {
			f.LastBackup = b.Finished
		}
	}
	f.created = s.info.Created
	f.Verifications, err = s.Verifications(ctx)
	return f, err
}

// age counts from the creation of the log if the event has never happened.
func (f *Freshness) age(event time.Time) time.Duration {
	if event.IsZero() {
		event = f.created
	}
	return max(0, time.Since(event))
}

func (e *examiner) checkFreshness(f Freshness) {
	const day = 24 * time.Hour
	if f.LastBackup.IsZero() {
		return // Another tool may take and verify the backups.
	}
	if age := f.age(f.LastBackup); age > oldBackup {
		e.add(Warning, "backup_age", "the last backup is %d days old, so a restore must replay much WAL", age/day).
			fix("schedule 'btrlog pg backup'")
	} else {
		e.add(Note, "backup_age", "the last backup is %v old", age.Round(time.Second))
	}
	latest := f.Verifications.Latest
	age := f.age(f.Verifications.Passed.Time)
	switch {
	case latest.Inconclusive:
		e.add(Warning, "verification", "the verification at %s could not check everything in its step %q",
			latest.Time.Format(time.RFC3339), latest.Failed).fix("run 'btrlog pg verify' to see why")
	case latest.Failed != "":
		e.add(Problem, "verification", "the verification at %s failed in its step %q",
			latest.Time.Format(time.RFC3339), latest.Failed).
			fix("run 'btrlog pg verify' to see why, and take a new backup")
	case age > oldVerification:
		e.add(Warning, "verification", "no restore has been verified for %d days", age/day).
			fix("schedule 'btrlog pg verify'")
	case latest.Time.IsZero():
		e.add(Note, "verification", "no restore has been verified yet; 'btrlog pg verify' does that")
	default:
		e.add(Note, "verification", "a restore was verified %v ago", age.Round(time.Second))
	}
}

var (
	backupAgeDesc = receiverDesc("backup_age_seconds", metrics.Gauge, "seconds",
		"Age of the newest base backup without damage, or of the log if there is none.")
	verificationAgeDesc = receiverDesc("verification_age_seconds", metrics.Gauge, "seconds",
		"Time since 'btrlog pg verify' last passed, or the age of the log if it never has.")
	verificationFailedDesc = receiverDesc("verification_failed", metrics.Gauge, "boolean",
		"1 if the latest 'btrlog pg verify' has failed.")
)

// freshnessWatch keeps a log's Freshness for the metrics. It asks the store only after a scrape.
type freshnessWatch struct {
	scraped chan struct{}
	latest  atomic.Pointer[Freshness]
}

func (r *Receiver) watchFreshness(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-r.fresh.scraped:
		}
		if f, err := readFreshness(ctx, r.listed, r.config.Log); err == nil {
			r.fresh.latest.Store(&f)
		} else if ctx.Err() == nil {
			r.logger.Repeat(slog.LevelWarn, "", "cannot read the age of the backups", "error", err)
		}
		_ = retry.Sleep(ctx, freshnessEvery) // The loop ends with ctx.
	}
}

// readFreshness asks no node, and reads no encrypted object.
func readFreshness(ctx context.Context, client *btrlog.Client, log string) (Freshness, error) {
	client, err := client.Home(ctx, log)
	if err != nil {
		return Freshness{}, err
	}
	info, err := client.Info(ctx, log)
	if err != nil {
		return Freshness{}, err
	}
	return (&Snapshot{client: client, info: info}).freshness(ctx)
}

func (w *freshnessWatch) addMetrics(list *metrics.List, log string) {
	select {
	case w.scraped <- struct{}{}:
	default:
	}
	if f := w.latest.Load(); f != nil {
		list.Add(backupAgeDesc, f.age(f.LastBackup).Seconds(), log)
		list.Add(verificationAgeDesc, f.age(f.Verifications.Passed.Time).Seconds(), log)
		var failed float64
		if latest := f.Verifications.Latest; latest.Failed != "" && !latest.partial() {
			failed = 1
		}
		list.Add(verificationFailedDesc, failed, log)
	}
}
