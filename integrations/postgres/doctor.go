package postgres

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/btrlog/btrlog"
)

// Severity ranks a Finding.
type Severity string

// The severities, from the highest to the lowest.
const (
	Problem   Severity = "problem"   // commits can be lost, or are blocked
	Warning   Severity = "warning"   // a risk that may be acceptable
	Note      Severity = "note"      // needs no action
	Unchecked Severity = "unchecked" // could not be determined
)

// Finding is one result of Doctor.
type Finding struct {
	Severity Severity `json:"severity"`
	// Check is a stable name for the subject. For a setting, it is the setting's name.
	Check   string `json:"check"`
	Server  string `json:"server,omitempty"`
	Message string `json:"message"`
	Fix     string `json:"fix,omitempty"`
}

func (f *Finding) fix(format string, args ...any) { f.Fix = fmt.Sprintf(format, args...) }

const (
	startReceiver = "start 'btrlog pg run', or read its messages if it is running"
	grantStats    = "grant pg_read_all_stats to this role"
)

// examiner collects findings.
type examiner struct {
	Source
	server   string
	findings []Finding
	calls    []Call
}

// add returns a pointer that is valid until the next call.
func (e *examiner) add(severity Severity, check, format string, args ...any) *Finding {
	message := strings.Join(strings.Fields(fmt.Sprintf(format, args...)), " ")
	e.findings = append(e.findings, Finding{Severity: severity, Check: check, Server: e.server, Message: message})
	return &e.findings[len(e.findings)-1]
}

func (e *examiner) sorted() []Finding {
	order := []Severity{Problem, Warning, Note, Unchecked}
	findings := append([]Finding{}, e.findings...)
	slices.SortStableFunc(findings, func(a, b Finding) int {
		return cmp.Or(cmp.Compare(slices.Index(order, a.Severity), slices.Index(order, b.Severity)),
			cmp.Compare(urgency(b), urgency(a)))
	})
	return findings
}

func (e *examiner) problems() []Finding {
	return slices.DeleteFunc(e.sorted(), func(f Finding) bool { return f.Severity != Problem })
}

// urgency puts what is happening now before the risks of the same severity.
func urgency(f Finding) int {
	if strings.HasPrefix(f.Message, commitsBlocked) {
		return 1
	}
	return 0
}

// Doctor checks the log and every host in the DSN for anything that could lose or block commits. It
// returns the most severe findings first. It needs only the database role that the receivers use,
// and changes nothing on the servers. If commits are waiting, it watches them for four seconds.
//
// Doctor reports an unreachable log or server as a finding. It returns an error only if source is
// invalid or ctx ends.
func Doctor(ctx context.Context, client *btrlog.Client, source Source) ([]Finding, error) {
	return DoctorWith(ctx, client, source, nil)
}

// DoctorWith is like Doctor, but includes the caller's findings about the log's nodes and object
// store. If a receiver confirms no WAL, the first Problem among them is named as the cause. Only a
// fault that stops appends should therefore be a Problem.
func DoctorWith(ctx context.Context, client *btrlog.Client, source Source, cluster []Finding) ([]Finding, error) {
	findings, _, err := examine(ctx, client, source, cluster)
	return findings, err
}

// DoctorAndCalls is like Doctor, and also returns the calls in the servers' restore_command.
func DoctorAndCalls(ctx context.Context, client *btrlog.Client, source Source) ([]Finding, []Call, error) {
	return examine(ctx, client, source, nil)
}

func examine(ctx context.Context, client *btrlog.Client, source Source, cluster []Finding) ([]Finding, []Call, error) {
	hosts, err := parseHosts(source.DSN)
	if err := cmp.Or(err, source.Check()); err != nil {
		return nil, nil, err
	}
	e := examiner{Source: source.withDefaults(), findings: slices.Clone(cluster)}
	log := logState{Snapshot: e.checkLog(ctx, client)}
	if log.reader == nil {
		cluster = e.findings // They include the reason.
	}
	log.problems = slices.DeleteFunc(slices.Clone(cluster), func(f Finding) bool { return f.Severity != Problem })
	var primaries []string
	var followed string
	patroni := false
	for _, h := range hosts {
		exam := serverExam{examiner: examiner{Source: e.Source, server: h.address}}
		exam.run(ctx, h, log)
		e.findings = append(e.findings, exam.findings...)
		if exam.view != nil {
			where := "the restore_command of " + h.address
			e.calls = append(e.calls, callsIn(where, exam.view.Settings["restore_command"].Value)...)
			e.checkRecoveryEnd(where, exam.view.Settings["restore_command"].Value)
		}
		patroni = patroni || exam.view != nil && exam.view.scope() != ""
		if exam.primary {
			primaries = append(primaries, h.address)
		}
		if exam.primary && exam.view != nil && exam.view.slotSender().PID != 0 {
			followed = h.address
		}
	}
	if len(primaries) == 0 {
		e.add(Problem, "primary", "no host of the DSN responded as a primary").fix("check the DSN and the servers")
	} else if len(primaries) > 1 {
		e.add(Problem, "primary", "several hosts are primaries: %s", strings.Join(primaries, ", ")).
			fix("%s", rivalsAdvice(followed, patroni))
	}
	if patroni {
		e.add(Unchecked, "hooks", "the servers do not show which log Patroni's pre_promote and from_log name").
			fix("run this check on each member with --patroni and its configuration file")
	}
	e.add(Unchecked, "sessions",
		"applications can set synchronous_commit, cancel a commit's wait, or use unlogged tables")
	e.add(Unchecked, "other_hosts", "logins were tried only as %q and only from this host", hosts[0].config.User).
		fix("run this check with the receivers' DSN on each of their hosts")
	return e.sorted(), e.calls, ctx.Err()
}

// rivalsAdvice takes the primary from which a receiver streams, or "".
func rivalsAdvice(followed string, patroni bool) string {
	if followed == "" {
		return "stop all but the one on the log's timeline, which 'btrlog pg status' shows"
	}
	advice := fmt.Sprintf("keep %s, which the log follows, and stop the others", followed)
	if patroni {
		return advice + "; do that before 'patronictl resume' if one of the others holds Patroni's lock, " +
			"or Patroni rewinds the wrong server"
	}
	return advice + "; 'btrlog pg restore --standby' replaces them"
}

// checkLog returns a snapshot of the log, which is empty if the log cannot be read.
func (e *examiner) checkLog(ctx context.Context, client *btrlog.Client) *Snapshot {
	status, err := readLogStatus(ctx, client, e.Log)
	if err != nil {
		advice := "check the nodes and the object store with 'btrlog cluster status'"
		if errors.Is(err, btrlog.ErrNotFound) || errors.Is(err, ErrWrongLog) {
			advice = "check --log, or create a log with 'btrlog pg init'"
		}
		e.add(Problem, "log", "%v", err).fix("%s", advice)
		e.add(Unchecked, "log", "the log's identity, options, gaps and backups could not be read")
		return &Snapshot{}
	}
	e.checkOptions(status.snapshot.info.Options)
	e.checkRestorable(status)
	e.checkBackups(status.windows)
	e.checkParts(ctx, status)
	e.checkFreshness(status.Freshness)
	if status.Moved != "" {
		e.add(Problem, "log", "%s", status.Moved).fix("name that log and its cluster in every job and hook")
	}
	if status.Cut != "" {
		reason, remedy, _ := strings.Cut(status.Cut, "; ")
		e.add(Problem, "log", "%s", reason).fix("%s", remedy)
	}
	if status.Role != btrlog.Writable {
		e.add(Problem, "home", "log %q is a read-only copy here, which may be behind; its home is %s", e.Log,
			cmp.Or(status.Home, "still moving here")).
			fix("run this check and the receivers there, or list both clusters")
		return status.snapshot // Its writer is the mirror.
	}
	if seal, ok := status.snapshot.Seal(); ok {
		e.add(Problem, "seal", "%s: %v, and no receiver has followed it yet", commitsBlocked, seal).
			fix("promote that server and start a receiver for it, or run 'btrlog pg promote --replace %s' on a standby",
				ShellLine(seal.Candidate))
		return status.snapshot // The last writer was promote, not a receiver.
	}
	if r := status.Receiver; r == nil {
		e.add(Problem, "receiver", "no receiver has written to log %q", e.Log).fix(startReceiver)
	} else if !r.Active {
		e.add(Problem, "receiver", "the receiver %s has been silent for %v",
			r.Opener, time.Duration(r.SilentSeconds)*time.Second).fix(startReceiver)
	}
	return status.snapshot
}

func (e *examiner) checkOptions(o btrlog.LogOptions) {
	const newLog = "use a log with at least three nodes and a majority as its write quorum"
	if o.WriteQuorum < 2 {
		e.add(Problem, "quorum", "the log's write quorum is 1, so one lost disk can lose commits").fix(newLog)
	} else if o.WriteQuorum == o.Replicas {
		e.add(Warning, "quorum", "the log needs all of its nodes, so commits wait while one is down").fix(newLog)
	}
	if o.RetainAge > 0 || o.RetainBytes > 0 {
		e.add(Problem, "retention", "the log is trimmed by age or size, so no receiver starts on it").
			fix("run 'btrlog log set --retain 0 --retain-age 0 %s'", e.Log)
	}
}

func (e *examiner) checkBackups(windows []RestoreWindow) {
	for _, w := range windows {
		if failure := w.FailedVerification; failure.Backup == w.Backup.ID {
			e.add(Warning, "verification", "%s, so restores avoid it and the backups that build on it",
				failure.describeFailure()).
				fix("take a full backup, or fix the cause and run 'btrlog pg verify --backup %s'", w.Backup.ID)
		}
		if w.Cold != "" {
			e.add(Problem, "cold_storage", "backup %s or its WAL is in the cold storage class %s, and cannot be read",
				w.Backup.ID, w.Cold).fix("remove the bucket's lifecycle rule, and move the objects back")
		}
		if w.Unlisted {
			e.add(Warning, "backup_index", "the store has backup %s, but the index does not list it", w.Backup.ID).
				fix("unless a backup or its cleanup was running or killed, find out who has changed the index; " +
					"'btrlog pg backup --relist' repairs it")
		}
	}
}

// checkParts looks at the objects of the backup that a restore to the end would take.
func (e *examiner) checkParts(ctx context.Context, status *Status) {
	for _, w := range slices.Backward(status.windows) { // They are in the order of their ends.
		if !w.Complete || w.suspect() {
			continue
		}
		store := status.snapshot.backupStore(queryTimeout)
		var contents *backupContents
		listed, err := store.listAll(ctx)
		if err == nil {
			contents, err = store.readWhole(ctx, w.Backup, listed)
		}
		if isLost(err) {
			e.add(Problem, "backup", "backup %s cannot be restored: %v", w.Backup.ID, err).
				fix("take a full backup, and find out what has changed the bucket")
		} else if err != nil {
			e.add(Unchecked, "backup", "the objects of backup %s: %v", w.Backup.ID, err)
		} else if names, ok := contents.Settings[settingNames]; ok && !e.Asynchronous {
			if parsed, _ := parseSyncNames(names); !parsed.lists(e.Name) {
				e.bypass("backup", "take another backup, once the server is protected", "backup %s is from before "+
					"commits waited for the log, so those of a restored server would not wait", w.Backup.ID)
			}
		}
		return
	}
}

func (e *examiner) checkRestorable(status *Status) {
	gaps := Note
	switch {
	case len(status.Restorable) == 0 && status.Role != btrlog.Writable:
		gaps = Warning
		e.add(Warning, "backup", "this copy has no usable base backup, and WAL alone cannot be restored").
			fix("ask 'btrlog mirror check' whether one is on its way, or run 'btrlog pg backup' in the log's home")
	case len(status.Restorable) > 0 && status.Restorable[len(status.Restorable)-1].End >= status.End:
	case e.OtherBackups:
		gaps = Warning
		e.add(Unchecked, "backup", "a restore depends on the backups of another tool")
	case len(status.Restorable) == 0:
		gaps = Problem
		e.add(Problem, "backup", "the log has no usable base backup, and WAL alone cannot be restored").
			fix("run 'btrlog pg backup'; if another tool takes your base backups, add --other-backups")
	default:
		gaps = Problem
		e.add(Problem, "backup", "no base backup can be restored to the end of the log").fix("run 'btrlog pg backup'")
	}
	for _, span := range status.Missing {
		if f := e.add(gaps, "gap", "the WAL from %v is missing, and recovery cannot cross it", span); gaps != Note {
			f.fix("take a base backup, unless you have one from after the gap")
		}
	}
}
