//go:build !nostreams && !nomount && !nokafka

package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/kafka"
	"github.com/btrlog/btrlog/integrations/mount"
	"github.com/btrlog/btrlog/integrations/streams/order"
	rig "github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/lab/rig/table"
	"github.com/btrlog/btrlog/own"
	"github.com/btrlog/btrlog/own/owntest"
)

var early, late, entries = table.Early, table.Late, table.Entries

var tablePrograms = []table.Program{
	{Label: "plain", Main: "db", Fill: filling(fillPlain), Read: reading(readRecords),
		Refusals: map[string]string{"retention": "it has no mark"}},
	{Label: "owner", Kind: ownerKind, Main: "db", Fill: filling(fillOwner), Read: reading(readOwner),
		Refusals: table.OfObjects},
	{Label: "set", Kind: ownerKind, Main: "db", Parts: []string{"db.0", "db.1", "db.checkpoints"},
		Fill: filling(fillSet), Read: reading(readSet), Refusals: ofParts},
	{Label: "whole", Kind: ownerKind, Main: "db", Parts: []string{"db-late"},
		Fill: filling(fillWhole), Read: reading(readWhole), Refusals: ofParts},
	{Label: "group", Kind: "group", Main: "db", Needs: []string{"early", "late"},
		Fill: filling(fillGroup), Read: reading(readGroup),
		Refusals: map[string]string{"log export": needsOthers, "export": "it is a group", "move": "hold"}},
	{Label: "mount", Kind: mount.Kind, Main: "db", Fill: filling(fillMount), Read: reading(readMount),
		Refusals: table.OfObjects},
	{Label: "fork", Kind: mount.Kind, Main: "db", Needs: []string{"parent"},
		Fill: filling(fillFork), Read: reading(readMount), Refusals: ofNeeds},
	{Label: "kafka", Kind: "kafka", Main: "db-catalog", Needs: []string{"db-groups-0"},
		Fill: filling(fillKafka), Read: reading(readKafka), Refusals: ofNeeds},
}

const (
	hasParts    = "it has the parts"
	needsOthers = "it needs"
)

var (
	ofParts = map[string]string{"log export": hasParts, "retention": hasParts}
	ofNeeds = map[string]string{"log export": needsOthers, "retention": table.ByItsMark}
)

func filling(fill func(*testing.T, *btrlog.Client)) func(*testing.T, owntest.Host) {
	return func(t *testing.T, h owntest.Host) { fill(t, h.Client) }
}

func reading(read func(*testing.T, *btrlog.Client, string) []string) func(*testing.T, owntest.Host) []string {
	return func(t *testing.T, h owntest.Host) []string { return read(t, h.Client, h.Log) }
}

const ownerKind = "table"

func must[T any](value T, err error) func(*testing.T) T {
	return func(t *testing.T) T {
		t.Helper()
		rig.Must(t, err)
		return value
	}
}

func appendAll(t *testing.T, w *btrlog.Writer, records []string) (last btrlog.LSN) {
	t.Helper()
	for _, record := range records {
		last = must(w.Append(rig.Patient(t), []byte(record)))(t)
	}
	rig.Must(t, w.Sync(rig.Patient(t), last))
	return last
}

// fillLog creates a log with records.
func fillLog(t *testing.T, client *btrlog.Client, log string, d btrlog.Declaration, records []string) {
	t.Helper()
	ctx := rig.Patient(t)
	must(client.Create(ctx, log, btrlog.LogOptions{}))(t)
	w := must(client.OpenWriter(ctx, log, btrlog.WriterOptions{}))(t)
	rig.Must(t, w.Declare(ctx, d))
	appendAll(t, w, records)
	rig.Must(t, w.Close(ctx))
}

func fillPlain(t *testing.T, client *btrlog.Client) {
	fillLog(t, client, "db", btrlog.Declaration{}, entries)
}

func readRecords(t *testing.T, client *btrlog.Client, log string) (found []string) {
	t.Helper()
	ctx := rig.Patient(t)
	reader := must(client.OpenReader(ctx, log))(t).CrossingGaps(func(btrlog.LostRange) error { return nil })
	for record, err := range reader.Scan(ctx, reader.Info().TrimBefore, 0) {
		rig.Must(t, err)
		found = append(found, string(record.Data))
	}
	return found
}

func ownerConfig(t *testing.T, log string) own.Config {
	return own.Config{Log: log, Mark: btrlog.Mark{Kind: ownerKind}, Force: true, Logger: rig.Logger(t)}
}

// fillOwner keeps the early entries in an object.
func fillOwner(t *testing.T, client *btrlog.Client) {
	ctx := rig.Patient(t)
	cfg := ownerConfig(t, "db")
	cfg.Create, cfg.Declares = &btrlog.LogOptions{}, btrlog.Declaration{Objects: true}
	log := must(own.Acquire(ctx, client, cfg))(t)
	last := appendAll(t, log.Writer, early)
	objects := own.ObjectsOf(client, must(client.OpenReader(ctx, "db"))(t), "state")
	rig.Must(t, objects.Put(ctx, "checkpoint", []byte(strings.Join(early, " "))))
	must(own.Trim(ctx, log.Writer, last+1, nil))(t)
	appendAll(t, log.Writer, late)
	rig.Must(t, log.Close(ctx))
}

func readOwner(t *testing.T, client *btrlog.Client, name string) []string {
	ctx := rig.Patient(t)
	rig.Must(t, must(own.Acquire(ctx, client, ownerConfig(t, name)))(t).Close(ctx))
	objects := own.ObjectsOf(client, must(client.OpenReader(ctx, name))(t), "state")
	checkpoint, _, err := objects.Get(ctx, "checkpoint", 1<<10)
	rig.Must(t, err)
	return append(strings.Fields(string(checkpoint)), readRecords(t, client, name)...)
}

// ledger is the state of a set.
type ledger struct{ entries []string }

func (l *ledger) Reset(_ context.Context, snapshot []byte) error {
	l.entries = strings.Fields(string(snapshot))
	return nil
}

func (l *ledger) Apply(_ int, record btrlog.Record) error {
	l.entries = append(l.entries, string(record.Data))
	return nil
}

func setConfig(t *testing.T, log string, state *ledger) own.SetConfig {
	return own.SetConfig{Config: ownerConfig(t, log), Members: 2, State: state}
}

func fillSet(t *testing.T, client *btrlog.Client) {
	ctx := rig.Patient(t)
	cfg := setConfig(t, "db", new(ledger))
	cfg.Config.Create = &btrlog.LogOptions{}
	set := must(own.AcquireSet(ctx, client, cfg))(t)
	for i, entry := range entries {
		rig.Must(t, set.Sync(ctx, must(set.Append(ctx, i%2, []byte(entry)))(t)))
		if i == len(early)-1 {
			rig.Must(t, set.Checkpoint(ctx, set.Last(), []byte(strings.Join(early, " "))))
		}
	}
	rig.Must(t, set.Close(ctx))
}

func readSet(t *testing.T, client *btrlog.Client, log string) []string {
	var state ledger
	rig.Must(t, must(own.AcquireSet(rig.Patient(t), client, setConfig(t, log, &state)))(t).Close(rig.Patient(t)))
	return state.entries
}

// fillWhole is a user's program that declares two logs by itself.
func fillWhole(t *testing.T, client *btrlog.Client) {
	client = client.As(btrlog.Mark{Kind: ownerKind})
	fillLog(t, client, "db", btrlog.Declaration{Parts: []string{"db-late"}}, early)
	fillLog(t, client, "db-late", btrlog.Declaration{Whole: btrlog.Ref{Name: "db"}}, late)
}

func readWhole(t *testing.T, client *btrlog.Client, log string) []string {
	client = client.As(btrlog.Mark{Kind: ownerKind})
	for _, name := range []string{log, log + "-late"} {
		rig.Must(t, client.CheckOpen(rig.Patient(t), name, btrlog.WriterOptions{}))
	}
	return append(readRecords(t, client, log), readRecords(t, client, log+"-late")...)
}

// fillGroup lets both members leave and join again, because a leave orders all their records.
func fillGroup(t *testing.T, client *btrlog.Client) {
	ctx := rig.Patient(t)
	group := must(order.Create(ctx, client, "db", btrlog.LogOptions{}))(t)
	fillLog(t, client, "early", btrlog.Declaration{}, early)
	fillLog(t, client, "late", btrlog.Declaration{}, late)
	for _, change := range []func(context.Context, ...string) error{group.Join, group.Leave, group.Join} {
		rig.Must(t, change(ctx, "early", "late"))
	}
}

func readGroup(t *testing.T, client *btrlog.Client, log string) (found []string) {
	ctx := rig.Patient(t)
	group := must(order.Open(ctx, client, log))(t)
	for record, err := range group.ReadCrossingGaps(ctx, order.ReadOptions{}, func(order.Gap) error { return nil }) {
		rig.Must(t, err)
		found = append(found, string(record.Data))
	}
	return found
}

func mountConfig(t *testing.T, log string) mount.Config {
	return mount.Config{Log: log, CacheDir: t.TempDir(), Checkpoints: true, Force: true, Logger: rig.Logger(t)}
}

// writeFiles stores each entry as a file, which is large enough for a chunk of its own.
func writeFiles(t *testing.T, client *btrlog.Client, log string, files []string, checkpoint bool) {
	m := must(mount.OpenUnattached(rig.Patient(t), client, mountConfig(t, log)))(t)
	for _, file := range files {
		rig.Must(t, m.Create(file, []byte(strings.Repeat(file+" ", 20_000))))
	}
	if checkpoint {
		rig.Must(t, m.Checkpoint())
	}
	rig.Must(t, m.Close())
}

func fillMount(t *testing.T, client *btrlog.Client) {
	must(client.Create(rig.Patient(t), "db", btrlog.LogOptions{}))(t) // the mount marks it
	writeFiles(t, client, "db", early, true)
	writeFiles(t, client, "db", late, false)
}

func fillFork(t *testing.T, client *btrlog.Client) {
	must(client.Create(rig.Patient(t), "parent", btrlog.LogOptions{}))(t)
	writeFiles(t, client, "parent", early, true)
	rig.Must(t, mount.Fork(rig.Patient(t), client, mountConfig(t, "parent"), "db"))
	writeFiles(t, client, "db", late, false)
}

func readMount(t *testing.T, client *btrlog.Client, log string) (found []string) {
	m := must(mount.OpenUnattached(rig.Patient(t), client, mountConfig(t, log)))(t)
	for _, file := range entries {
		found = append(found, strings.Fields(string(must(m.Read(file))(t)))[0])
	}
	rig.Must(t, m.Close())
	return found
}

// withGateway runs a gateway for as long as a client of Kafka works.
func withGateway(t *testing.T, client *btrlog.Client, catalog string, work func(*kgo.Client), more ...kgo.Opt) {
	ctx, stop := context.WithCancel(rig.Patient(t))
	ready, ended := make(chan string, 1), make(chan error, 1)
	cfg := kafka.Config{Name: strings.TrimSuffix(catalog, "-catalog"), Listen: "127.0.0.1:0", Partitions: 1,
		Takeover: time.Second, Logger: rig.Logger(t)}
	cfg.Ready = func(address string) {
		select {
		case ready <- address:
		default:
		}
	}
	go func() { ended <- kafka.Run(ctx, client, cfg) }()
	defer stop()

	select {
	case address := <-ready:
		user := must(kgo.NewClient(append(more, kgo.SeedBrokers(address), kgo.AllowAutoTopicCreation())...))(t)
		work(user)
		user.Close()
	case err := <-ended:
		t.Fatalf("the gateway has ended: %v", err)
	}
	stop()
	if err := <-ended; err != nil && !errors.Is(err, context.Canceled) {
		t.Fatal(fmt.Errorf("the gateway's end: %w", err))
	}
}

func fillKafka(t *testing.T, client *btrlog.Client) {
	withGateway(t, client, "db-catalog", func(user *kgo.Client) {
		for _, entry := range entries {
			rig.Must(t, user.ProduceSync(rig.Patient(t), &kgo.Record{Topic: "t", Value: []byte(entry)}).FirstErr())
		}
	})
}

func readKafka(t *testing.T, client *btrlog.Client, log string) (found []string) {
	withGateway(t, client, log, func(user *kgo.Client) {
		for ctx := rig.Patient(t); len(found) < len(entries) && ctx.Err() == nil; {
			user.PollFetches(ctx).EachRecord(func(r *kgo.Record) { found = append(found, string(r.Value)) })
		}
	}, kgo.ConsumeTopics("t"))
	return found
}
