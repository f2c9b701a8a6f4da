package postgres

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/base/retry"
)

// ProtectConfig configures Protect. Its DSN must name a superuser, and should list every server
// that can become the primary.
type ProtectConfig struct {
	Source
	// Patience limits each wait, such as that for a receiver. The default is DefaultPatience.
	Patience time.Duration
	// Waiting, if not nil, is told the subject of each wait that takes more than a second.
	Waiting func(subject string)
}

// Protection is the result of Protect.
type Protection struct {
	Changes []SettingChange `json:"changes"`
	// Findings lists what the operator must still do. The server is protected only if it is empty.
	Findings []Finding `json:"findings"`
}

// SettingChange is a setting that Protect has made.
type SettingChange struct {
	Server  string `json:"server"`
	Setting string `json:"setting"`
	Value   string `json:"value"`
}

// Protect makes commits wait for the log. It waits for a streaming receiver, and then sets
// synchronous_standby_names and, if need be, synchronous_commit on every host of the DSN. Commits
// go on waiting for the standbys that they waited for before. It is safe to call again.
//
// It leaves to the operator, as findings: a server under Patroni or without ALTER SYSTEM, a choice
// among standbys, and the settings of single roles, databases and subscriptions. The result lists
// the changes also if there is an error.
func Protect(ctx context.Context, client *btrlog.Client, config ProtectConfig) (Protection, error) {
	ctx = retry.HideCause(ctx)
	config.Source, config.Patience = config.withDefaults(), cmp.Or(config.Patience, DefaultPatience)
	p := protector{ProtectConfig: config, client: client, result: Protection{[]SettingChange{}, []Finding{}}}
	err := p.run(ctx)
	return p.result, err
}

type protector struct {
	ProtectConfig
	client *btrlog.Client
	result Protection
}

func (p *protector) run(ctx context.Context) error {
	hosts, err := parseHosts(p.DSN)
	if err := cmp.Or(err, p.Check()); err != nil {
		return err
	}
	s, err := OpenSnapshot(ctx, p.client, p.Log)
	if err != nil {
		return err
	}
	primary, err := connectBest(ctx, p.DSN, modeControl, host.connectIfPrimary,
		func() Timeline { return s.end.last().Timeline })
	if err != nil {
		return err
	}
	defer primary.close()
	server, err := primary.identify(ctx)
	if err != nil {
		return err
	}
	if err := s.Identity().Admits(server.Identity); err != nil {
		return err
	}
	// Without a receiver, the new setting would stop every commit.
	if err := p.awaitReceiver(ctx, primary); err != nil {
		return fmt.Errorf("%w; nothing was changed", err)
	}
	if err := p.configure(ctx, primary); err != nil {
		return err
	}
	for _, h := range hosts {
		if h.address == primary.host.address {
			continue
		}
		if err := p.configureStandby(ctx, h, server.Identity); err != nil {
			p.result.Findings = append(p.result.Findings, Finding{Severity: Problem, Check: "standby",
				Server: h.address, Message: fmt.Sprintf("it may not wait for the log after a promotion: %v", err),
				Fix: "repeat this command once that server runs as a standby"})
		}
	}
	return p.awaitReceiver(ctx, primary) // for the commits that did not wait
}

// await polls until done. If that takes too long, its error ends with the advice.
func (p *protector) await(ctx context.Context, subject, advice string, done func() (bool, error)) error {
	announced := p.Waiting == nil
	for began := time.Now(); ; {
		if ok, err := done(); ok || err != nil {
			return err
		}
		if time.Since(began) > p.Patience {
			return fmt.Errorf("%w: waited %v for %s; %s", ErrUnprotected, p.Patience, subject, advice)
		}
		if !announced && time.Since(began) > time.Second {
			p.Waiting(subject)
			announced = true
		}
		if err := retry.Sleep(ctx, tickEvery); err != nil {
			return err
		}
	}
}

// awaitReceiver waits until the log has all that the primary has flushed by now. The slot's user
// alone proves nothing, because it may be the receiver of another log.
func (p *protector) awaitReceiver(ctx context.Context, c *conn) error {
	server, err := c.identify(ctx)
	if err != nil {
		return err
	}
	subject := fmt.Sprintf("a receiver named %q to stream from slot %q to log %q", p.Name, p.Slot, p.Log)
	return p.await(ctx, subject, startReceiver, func() (bool, error) {
		view, err := c.view(ctx, p.Slot)
		if err != nil {
			return false, err
		}
		// The state is empty for a role that may not see it.
		own := view.slotSender()
		if !strings.EqualFold(own.Name, p.Name) || own.State != "streaming" && own.State != "" {
			return false, nil
		}
		s, err := OpenSnapshot(ctx, p.client, p.Log)
		if err != nil {
			return false, err
		}
		if timeline, end := s.End(); timeline != server.timeline || end < server.flushed {
			return false, nil
		}
		return s.Receiving(ctx)
	})
}

func (p *protector) configureStandby(ctx context.Context, h host, id Identity) error {
	c, err := h.connectIfStandby(ctx, modeControl, toolName)
	if err != nil {
		return err
	}
	defer c.close()
	if err := c.belongsTo(ctx, id); err != nil {
		return err
	}
	return p.configure(ctx, c)
}

// configure changes what it can on one server, and records what remains.
func (p *protector) configure(ctx context.Context, c *conn) error {
	view, err := c.view(ctx, p.Slot)
	if err != nil {
		return err
	}
	var refusal error
	for _, change := range view.missingSettings(c.host.address, p.Name) {
		err := p.set(ctx, c, change)
		if state := sqlState(err); state == stateNoPrivilege && c.ParameterStatus("is_superuser") != "on" {
			return fmt.Errorf("%w; connect as a superuser, or %s", err, editStep(change.Setting, change.Value))
		} else if state != "" { // Operators on Kubernetes make postgresql.auto.conf read-only.
			refusal = err
		} else if err != nil {
			return err
		}
	}
	if view, err = c.view(ctx, p.Slot); err != nil {
		return err
	}
	view.alterRefusal = refusal
	e := strictExam(view, c.host, p.Source)
	e.checkWaiting()
	e.checkCommits()
	e.checkLevelIsKnown()
	if names, err := view.syncNames(); err == nil && !c.isStandby() {
		e.checkStandbys(names)
	}
	p.result.Findings = append(p.result.Findings, e.problems()...)
	return nil
}

// missingSettings returns what ALTER SYSTEM can set to make commits wait for a receiver. It returns
// nothing if commits would then hang, or if only the operator can choose the standbys.
func (v *serverView) missingSettings(server, receiver string) (changes []SettingChange) {
	names, err := v.syncNames()
	if err != nil || !names.adding(receiver).needs(receiver) ||
		slices.ContainsFunc(append(v.partialLevels(), v.serverLevel()), commitLevel.hangs) {
		return nil
	}
	if !names.lists(receiver) {
		changes = append(changes, SettingChange{server, settingNames, names.adding(receiver).value()})
	}
	if !v.serverLevel().waits() {
		changes = append(changes, SettingChange{server, settingLevel, "on"})
	}
	return slices.DeleteFunc(changes, func(c SettingChange) bool { return v.manualStep(c.Setting, c.Value) != "" })
}

// checkpointerRests is true while the checkpointer is where it reads the configuration. Commits
// begin to wait only once that process has seen synchronous_standby_names.
const checkpointerRests = "SELECT coalesce(bool_and(wait_event IN ('CheckpointerMain', 'CheckpointWriteDelay') " +
	"IS TRUE), true) FROM pg_catalog.pg_stat_activity WHERE backend_type = 'checkpointer'"

func (p *protector) set(ctx context.Context, c *conn, change SettingChange) error {
	if _, err := c.query(ctx, "ALTER SYSTEM SET "+change.Setting+" = E"+quoteSetting(change.Value)); err != nil {
		return err
	}
	p.result.Changes = append(p.result.Changes, change)
	if _, err := c.query(ctx, "SELECT pg_catalog.pg_reload_conf()"); err != nil {
		return fmt.Errorf("%w; the setting is stored, so reload the server", err)
	}
	// The first sight may be from before the checkpointer has woken up for the reload.
	sights := 0
	return p.await(ctx, c.host.address+" to apply "+change.Setting,
		"look for errors of its configuration in its log, or let its checkpoint end, and repeat this command",
		func() (bool, error) {
			row, err := c.queryRow(ctx, 2, "SELECT pg_catalog.current_setting('"+change.Setting+"'), ("+
				checkpointerRests+")")
			if err == nil && row[0] == change.Value && row[1] == "t" {
				sights++
			}
			return sights == 2, err
		})
}
