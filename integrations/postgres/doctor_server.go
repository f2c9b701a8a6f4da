package postgres

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"time"
)

const (
	stateTooManyConnections = "53300"
	stateNoHBAEntry         = "28000"

	// A receiver briefly uses two WAL senders. During a takeover, its predecessor may still hold a
	// third. A backup needs more.
	minSenders    = 2
	enoughSenders = 5
)

// serverExam examines one server. A standby's settings are checked too, because they will apply
// after its promotion.
type serverExam struct {
	examiner
	view     *serverView
	primary  bool
	diverged bool
}

func (e *serverExam) run(ctx context.Context, h host, log logState) {
	failures := map[connMode]error{}
	for _, mode := range []connMode{modePhysical, modeControl, modeSQL} {
		if e.view == nil {
			failures[mode] = e.probe(ctx, h, mode, log)
		}
		if err := failures[mode]; isRefusal(err) {
			e.add(Problem, "identity", "%v", err).fix("check the DSN and --log")
			return
		} else if err != nil && sqlState(err) == "" {
			break // Another attempt would only wait for the same timeout.
		}
	}
	e.checkLogin(h, cmp.Or(failures[modePhysical], failures[modeControl]))
	if e.view == nil {
		e.add(Unchecked, "settings", "the server's settings and slot could not be read")
		return
	}
	e.checkCommits()
	e.checkLevelIsKnown()
	e.checkDurability()
	e.checkCapacity()
	e.checkSlot()
	e.checkLogicalSlots()
	e.checkPatroni()
	e.checkLimits()
	e.checkTransport(h)
	e.checkWaiting()
	if names, err := e.view.syncNames(); err == nil && e.primary {
		e.checkReceiver()
		e.checkStandbys(names)
	}
}

// probe learns what it can from one kind of connection.
func (e *serverExam) probe(ctx context.Context, h host, mode connMode, log logState) error {
	c, err := h.connect(ctx, mode, toolName)
	if err != nil {
		return err
	}
	defer c.close()
	e.primary = !c.isStandby()
	if mode != modeSQL {
		err = c.belongsTo(ctx, log.Identity())
	}
	if err == nil && mode != modePhysical {
		e.view, err = c.view(ctx, e.Slot)
	}
	if err == nil && mode == modePhysical && e.primary {
		e.checkTimeline(ctx, c, log.Snapshot)
	}
	if err == nil && mode == modeControl && !e.primary && len(log.end.Extents) > 0 {
		e.checkStandbyHistory(ctx, c, log.Snapshot)
	}
	if e.view != nil && e.primary {
		if mode == modeControl && log.reader != nil {
			e.checkBinding(ctx, c, log.Snapshot)
		}
		e.checkCopy(ctx, c)
		e.checkProgress(ctx, c, log)
	}
	return err
}

func (e *serverExam) checkProgress(ctx context.Context, c *conn, log logState) {
	if delay, err := c.watchCommits(ctx, e.view, e.Slot); err != nil {
		e.add(Unchecked, "commits", "%v", err)
	} else if delay != nil {
		f := delay.explain(ctx, e.view, e.Name, log)
		e.add(f.Severity, f.Check, "%s", f.Message).Fix = f.Fix
	}
}

func (e *serverExam) checkTimeline(ctx context.Context, c *conn, log *Snapshot) {
	server, err := c.identify(ctx)
	if err == nil {
		err = log.checkTimeline(ctx, c, server)
	}
	if e.diverged = errors.Is(err, ErrDiverged); e.diverged {
		reason, remedy, _ := strings.Cut(err.Error(), "; ")
		e.add(Problem, "timeline", "%s", reason).fix("%s", remedy)
	} else if err != nil {
		e.add(Unchecked, "timeline", "%v", err)
	}
}

// checkStandbyHistory finds a standby that could not be promoted.
func (e *serverExam) checkStandbyHistory(ctx context.Context, c *conn, log *Snapshot) {
	m := member{conn: c}
	err := m.look(ctx)
	if err == nil {
		err = m.checkHistory(ctx, log)
	}
	if errors.Is(err, ErrDiverged) {
		reason, remedy, _ := strings.Cut(err.Error(), "; ")
		e.add(Problem, "timeline", "%s", reason).fix("%s", remedy)
	} else if err != nil {
		e.add(Unchecked, "timeline", "%v", err)
	}
}

// receiverFix says how to get a receiver to stream from this server.
func (e *serverExam) receiverFix() string {
	if e.diverged {
		return "fix the timeline problem first, because receivers refuse a diverged server"
	}
	return startReceiver
}

func (e *serverExam) checkLogin(h host, err error) {
	if err == nil {
		return
	}
	switch state := sqlState(err); {
	case state == stateTooManyConnections:
		e.add(Problem, "max_wal_senders", "a receiver cannot connect: %v", err).
			fix("raise max_wal_senders and restart the server")
	case state == stateNoHBAEntry:
		lines := cmp.Or(e.view, &serverView{Client: "ADDRESS"}).hbaLines(h.config.Database, h.config.User)
		e.add(Problem, "pg_hba", "a receiver needs a replication connection and a database connection: %v", err).
			fix("check that the role exists, add '%s' and '%s' to pg_hba.conf, and reload", lines[0], lines[1])
	case IsDenied(err):
		e.add(Problem, "login", "%v", err).
			fix("check the password file, and that the role has LOGIN, REPLICATION and CONNECT")
	case e.primary:
		e.add(Problem, "connection", "%v", err).fix("check the DSN's database")
	default:
		e.add(Warning, "connection", "%v", err).fix("start the server, or correct the DSN")
	}
}

func (e *serverExam) checkDurability() {
	if e.view.Settings["fsync"].Value == "off" {
		e.add(Problem, "fsync", "it is off, so a power failure can corrupt the database and its later backups").
			fix("set fsync = on and reload")
	}
	if e.view.Settings["full_page_writes"].Value == "off" {
		e.add(Warning, "full_page_writes", "it is off, so recovery cannot repair a torn page").
			fix("set full_page_writes = on and reload, unless your file system never tears a page")
	}
	if e.view.Settings["wal_level"].Value == "minimal" {
		e.add(Problem, "wal_level", "it is minimal, so the WAL does not contain all changes").
			fix("set wal_level = replica, restart the server, and take a base backup")
	}
}

func (e *serverExam) checkCapacity() {
	others := int64(len(e.view.Senders))
	if e.view.slotSender().PID != 0 {
		others--
	}
	if left := e.view.number("max_wal_senders") - others; left < enoughSenders {
		severity := Warning
		if left < minSenders {
			severity = Problem
		}
		e.add(severity, "max_wal_senders", "it leaves %d for receivers; one needs %d to start, "+
			"and takeovers and backups need more", left, minSenders).
			fix("set max_wal_senders = %d or more and restart the server", others+enoughSenders)
	}
	if e.view.Slot == nil && int64(e.view.Slots) >= e.view.number("max_replication_slots") {
		e.add(Problem, "max_replication_slots", "there is no room for slot %q", e.Slot).
			fix("raise max_replication_slots and restart the server, or drop a slot whose user is gone for good")
	}
}

func (e *serverExam) checkSlot() {
	switch slot := e.view.Slot; {
	case slot != nil && !slot.Physical:
		e.add(Problem, "slot", "slot %q is a logical slot", e.Slot).fix("choose another --slot")
	case !e.primary && (slot == nil || slot.State == "" || slot.State == "lost"):
		e.add(Warning, "slot", "this standby has no valid slot %q, so its promotion may leave a gap", e.Slot).
			fix("list this host in the DSN of every receiver")
	case slot == nil || slot.State == "":
		e.add(Problem, "slot", "slot %q is missing or reserves no WAL", e.Slot).fix("run 'btrlog pg init'")
	case slot.State == "lost":
		e.add(Problem, "slot", "the server has invalidated slot %q, and may have removed needed WAL", e.Slot).
			fix("run 'btrlog pg run'; if it reports missing WAL, add --accept-gaps and take a base backup")
	case slot.State == "unreserved":
		e.add(Problem, "slot", "slot %q retains %d MiB, and the next checkpoint will invalidate it",
			e.Slot, slot.Retained>>20).fix("raise max_slot_wal_keep_size, reload, and start a receiver")
	case slot.Retained > e.view.number("max_wal_size")<<20:
		e.add(Warning, "slot", "slot %q retains %d MiB, which is more than max_wal_size", e.Slot, slot.Retained>>20).
			fix("check the receiver and the free space in pg_wal")
	}
}

func (e *serverExam) checkLimits() {
	const keep, idle = "max_slot_wal_keep_size", "idle_replication_slot_timeout"
	const advice = "set it above max_wal_size, to what the disk of pg_wal can spare, and reload"
	switch limit := e.view.number(keep); {
	case limit < 0:
		e.add(Warning, keep, "it is unlimited, so a long outage of the receivers can fill the disk").fix(advice)
	case limit < e.view.number("max_wal_size"):
		e.add(Warning, keep, "it is only %d MiB, so a burst of WAL can cause a gap", limit).fix(advice)
	default:
		e.add(Note, keep, "the log gets a gap if it falls more than %d MiB behind", limit)
	}
	if seconds := e.view.number(idle); seconds > 0 {
		e.add(Warning, idle, "an outage of the receivers that exceeds %v can cause a gap",
			time.Duration(seconds)*time.Second).fix("set %s = 0 and reload", idle)
	}
}

func (e *serverExam) checkTransport(h host) {
	const check, advice = "wal_sender_timeout", "set wal_sender_timeout between 5s and 60s, and reload"
	switch timeout := time.Duration(e.view.number(check)) * time.Millisecond; {
	case timeout == 0:
		e.add(Warning, check, "it is disabled, so a frozen receiver blocks a shutdown forever").fix(advice)
	case timeout < 5*time.Second:
		e.add(Warning, check, "it is only %v, so a short stall disconnects the receiver", timeout).fix(advice)
	case timeout > time.Minute:
		e.add(Warning, check, "a frozen receiver blocks a shutdown for %v", timeout).fix(advice)
	}
	switch tls := h.config.TLSConfig; {
	case e.view.Client == "": // A Unix socket needs no TLS.
	case !e.view.TLS:
		e.add(Warning, "tls", "the connection is not encrypted").
			fix("set ssl = on, and add sslmode=verify-full to the DSN")
	case tls == nil || tls.InsecureSkipVerify && tls.VerifyPeerCertificate == nil:
		e.add(Warning, "tls", "the server's certificate is not verified").fix("add sslmode=verify-full to the DSN")
	}
}

func (e *serverExam) checkReceiver() {
	switch own := e.view.slotSender(); {
	case own.PID == 0:
		e.add(Problem, "stream", "no receiver is streaming from slot %q", e.Slot).fix("%s", e.receiverFix())
	case !strings.EqualFold(own.Name, e.Name):
		e.add(Problem, "stream", "process %d uses slot %q but is named %q, not %q", own.PID, e.Slot, own.Name, e.Name).
			fix("give all commands the same --name, and give other programs their own slots")
	case own.State == "":
		e.add(Unchecked, "stream", "this role may not see whether the receiver has caught up").fix(grantStats)
	case own.State != "streaming":
		e.add(Warning, "stream", "the receiver is in state %q and does not confirm commits yet", own.State).
			fix("watch its progress with 'btrlog pg status'")
	}
}

// checkStandbys compares the names with the connections. The server counts connections, so two with
// the same name count twice.
func (e *serverExam) checkStandbys(names syncNames) {
	var others syncNames
	for _, s := range e.view.Senders {
		switch {
		case s.PID == e.view.slotSender().PID, s.State == "startup", s.State == "backup":
		case strings.EqualFold(s.Name, e.Name) && s.State == "":
			e.add(Warning, "impostor", "process %d also uses the name %q; "+
				"this role may not see whether it confirms commits", s.PID, s.Name).fix(grantStats)
		case strings.EqualFold(s.Name, e.Name):
			e.add(Problem, "impostor", "process %d streams under the name %q but does not use slot %q, "+
				"so it can confirm commits that the log lacks", s.PID, s.Name, e.Slot).
				fix("change that client's application_name")
		case names.matches(s.Name):
			others.count, others.names = others.count+1, append(others.names, s.Name)
		}
	}
	if names.needs(e.Name) && others.count >= names.count {
		e.add(Problem, "standbys", "the standbys %q share a name, so they can confirm commits without the receiver",
			others.names).fix("give each standby its own application_name")
	}
	const advice = "start the missing standbys, or correct synchronous_standby_names"
	for _, name := range names.requiring(e.Name).names[1:] {
		if !others.lists(name) {
			e.add(Warning, "standbys", "the name %q matches no connected standby", name).fix(advice)
		}
	}
	connected, remedy := others.count, advice
	if own := e.view.slotSender(); own.PID != 0 && names.matches(own.Name) {
		connected++
	} else if own.PID == 0 && names.matches(e.Name) {
		remedy = e.receiverFix()
	}
	if connected < names.count {
		e.add(Problem, "standbys", commitsBlocked+": %d of %d required standbys are connected",
			connected, names.count).fix("%s", remedy)
	}
}
