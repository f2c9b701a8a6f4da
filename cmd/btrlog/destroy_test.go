//go:build !nostreams && !nopg && !nokafka

package main

import (
	"context"
	"fmt"
	"maps"
	"regexp"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/cmd/btrlog/internal/commands"
	"github.com/btrlog/btrlog/integrations/mirror"
	rig "github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// destroysNothing lists the commands that only sound as if they did.
var destroysNothing = map[string]string{
	"btrlog cluster rebalance": "its --yes moves logs",
	"btrlog cluster retire":    "it refuses a node that has a log",
	"btrlog context delete":    "it changes only the configuration file",
	"btrlog csi controller":    "Kubernetes decides what this server deletes",
	"btrlog log hold":          "it keeps records from a trim",
	"btrlog log mark":          "its --yes confirms an upgrade",
	"btrlog mount":             "without --yes it deletes nothing early, and says what --yes would",
	"btrlog log release":       "it removes a hold",
	"btrlog group leave":       "the log's records keep their places",
}

func TestEveryCommandThatDestroysHasADryRun(t *testing.T) {
	soundsLikeIt := regexp.MustCompile(`(?i)\b(delete|remove|give up|trim|loss|retention)\b`)
	var walk func(*cobra.Command)
	walk = func(cmd *cobra.Command) {
		for _, child := range cmd.Commands() {
			walk(child)
		}
		suspect := soundsLikeIt.MatchString(cmd.Short)
		for _, name := range []string{"yes", "accept-loss", "delete-source", "save"} {
			suspect = suspect || cmd.Flags().Lookup(name) != nil
		}
		if suspect && !cmd.HasSubCommands() && cmd.Flags().Lookup("dry-run") == nil &&
			destroysNothing[cmd.CommandPath()] == "" {
			t.Errorf("%s has no --dry-run", cmd.CommandPath())
		}
	}
	walk(commands.Tree())
}

// unchanged runs f, which must change no metadata and no object beside a log.
func unchanged(f func(), sites ...*site) {
	var before []map[string]string
	for _, s := range sites {
		before = append(before, s.metadata())
	}
	f()
	for i, s := range sites {
		if after := s.metadata(); !maps.Equal(before[i], after) {
			s.T.Fatalf("the store had\n%v, and has\n%v", before[i], after)
		}
	}
}

func TestADryRunSaysWhatWouldGoAndChangesNothing(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	log := s.fill("orders", "shop")
	rig.Must(t, log.Archive(t.Context(), logRecords))
	rig.Must(t, log.Archive(t.Context(), rig.Fill(t, log.Writer, 2)))
	s.group("shop")
	s.fill("old", "pg")
	rig.Must(t, s.client.Delete(t.Context(), "old"))

	unchanged(func() {
		s.do("log delete --dry-run --yes orders", "would delete log orders", "LSN 1..8", "2 objects")
		s.do("log trim --dry-run --before 4 orders", "would trim LSN 1..3")
		s.do("log discard --dry-run --from 7 orders", "would give up LSN 7..8", `"record 7"`)
		s.do("log set --dry-run --retain 1B orders", "would lose LSN 1..6 to retention")
		s.do("log recover --dry-run --accept-loss orders", "give up the records after LSN 8")
		s.do("log copy --dry-run --delete-source orders new", "would copy log orders to new", "would delete log orders")
		s.do("group trim --dry-run --before 7 shop", "would give up the places 1 to 6")
		s.do("group delete --dry-run shop", "release its holds on shop-member")
		s.do("archive gc --dry-run --yes", "/part", "would be deleted")

		for line, want := range map[string]string{
			"log delete --yes orders":           `{"action":"delete","name":"orders","from":1,"to":8,"objects":2,`,
			"log trim --before 4 orders":        `{"action":"trim","name":"orders","from":1,"to":3,`,
			"log trim --before 1 orders":        `{"action":"trim","name":"orders","text":`,
			"log discard --yes --from 7 orders": `{"action":"discard","name":"orders","from":7,"to":8,`,
			"log set --retain 1B orders":        `{"action":"trim","name":"orders","from":1,"to":6,`,
			"log copy orders new":               `{"action":"copy","name":"orders","affects":["new"],`,
			"group trim --before 7 shop":        `{"action":"trim","name":"shop","from":1,"to":6,`,
			"group delete --yes shop":           `{"action":"delete","name":"shop","affects":["shop-member"],`,
		} {
			s.do(line+" --dry-run --json", want)
			s.wantCode(2, line+" --json", "needs --dry-run")
		}
		s.do("log delete --dry-run --json --despite holds shop-member", `"notes":["that overrules these holds`)

		s.wantCode(1, "log delete --dry-run shop-member", "held")
		s.wantCode(1, "log trim --dry-run --before 4 shop-member", "held")
		s.wantCode(1, "log discard --dry-run --from 4 shop-member", "--despite holds")
		s.wantCode(1, "log copy --dry-run --delete-source shop-member new", "nothing was copied")
		s.wantCode(1, "log copy --dry-run orders shop-member", "exists")
	}, s)
	rig.Fill(t, log.Writer, 1)
}

func TestADryRunFailsWhereTheFenceWould(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	rig.Must(t, s.fill("orders").Close(t.Context()))
	s.LoseDisks("n2", "n3")
	for _, name := range []string{"n2", "n3"} {
		s.Wipe(name)
		s.Start(name)
	}
	unchanged(func() {
		s.wantCode(1, "log recover --dry-run orders", "recorded nodes answered, need 2", "--accept-loss")
		s.wantCode(1, "log delete --dry-run orders", "recorded nodes answered, need 2")
		s.do("log recover --dry-run --accept-loss --gone n2,n3 orders", "move it (n2=n2 n3=n3)")
	}, s)
}

func TestAProtectedLogCanBeTrimmedButNotDeleted(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	log := s.fill("orders")
	s.do("log protect orders", "is protected")
	s.do("log info orders", "protect keeps the log from being deleted")
	s.wantCode(1, "log delete --yes orders", "protects the log from deletion", "log protect --remove")
	s.do("log hold orders audit")
	s.wantCode(1, "log delete --yes orders", "the hold audit", "further holds: protect")
	s.do("log delete --dry-run --despite holds orders", "overrules these holds: audit, protect")
	s.do("log release orders audit")
	s.wantCode(1, "log delete --yes --despite role orders", "protects the log from deletion")
	s.do("log trim --before 7 orders")
	rig.Fill(t, log.Writer, 1)
	s.do("log protect --remove orders", "is not protected")
	s.do("log delete --yes orders")

	s.fill("held")
	s.do("log hold --from 2 held protect")
	s.wantCode(1, "log protect held", "keeps records")
	s.wantCode(2, "log delete --yes --despite marks held", "give holds or role")
	s.do("log delete --yes --despite holds held")
}

func TestAMarkDoesNotLockAProgramOut(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.fill("plain")
	for typed, meant := range map[string]string{"sqlite3": "sqlite", "postgresql": "postgres", "pg": "postgres",
		"rocks-db": "rocksdb", "pebbel": "pebble", "kafak": "kafka", "mounts": "mount"} {
		s.wantCode(2, "log mark --yes plain --kind "+typed, "did you mean --kind "+meant)
	}
	s.do("log mark --yes --kind count --exact-kind plain")

	s.wantCode(2, "log create --kind mout new", "was not created", "did you mean --kind mount")
	s.do("log create --kind mout --exact-kind new")

	s.fill("stranger")
	s.do("log mark --yes --kind shop stranger")
}

// mirrored returns once the west has a copy of each log, and no mirror runs any more.
func mirrored(east, west *site, logs ...string) {
	t := east.T
	ctx, stop := context.WithCancel(rig.Patient(t))
	m, err := mirror.New(ctx, mirror.Config{From: east.client, To: west.client, Logger: rig.Logger(t)})
	rig.Must(t, err)
	ended := make(chan error)
	go func() { ended <- m.Run(ctx) }()
	for _, name := range logs {
		want, err := east.Reader(east.client, name).Tail(ctx)
		rig.Must(t, err)
		wait.For(t, "the copy of "+name, func() bool {
			log, err := west.Catalog().Load(ctx, name)
			if err != nil || log.Record.Role.Broken != "" || len(log.Record.Holds) != len(east.info(name).Holds) {
				return false
			}
			tail, err := west.Reader(west.client, name).Tail(ctx)
			return err == nil && tail == want
		})
	}
	stop()
	<-ended
}

func TestACopyIsDeletedOnlyDespiteItsRole(t *testing.T) {
	t.Parallel()
	east, west := newSite(t), newSite(t)
	east.group("shop")
	east.fill("plain")
	mirrored(east, west, "shop", "shop-member", "plain")

	unchanged(func() {
		west.wantCode(2, "group delete --yes shop", "read-only")
		west.wantCode(2, "group trim --before 7 shop", "read-only")
		west.wantCode(2, "log delete --yes --despite holds plain", "--despite role")
		west.wantCode(1, "log delete --yes --despite role shop-member", "--despite holds")
	}, west)
	west.do("log delete --yes --despite role plain")
	west.do("log delete --yes --despite holds,role shop-member")
}

func TestAChangeOfHomeHasADryRunAndReportsHolds(t *testing.T) {
	t.Parallel()
	east, west := newSite(t), newSite(t)
	log := east.fill("orders")
	east.do("log hold --from 5 orders export")
	mirrored(east, west, "orders")
	rig.Fill(t, log.Writer, 2)
	east.do("log trim --before 3 orders")
	toWest, toEast := " --to-store "+west.url(), " --to-store "+east.url()

	unchanged(func() {
		east.do("mirror switch --accept-loss --dry-run"+toWest, "move", "the trim below LSN 3")
		west.do("mirror promote --accept-loss --dry-run", "orders  6 ", "gap: export", "nothing was changed")
	}, east, west)

	// A reader of the copy needs what the switch would trim.
	rig.Must(t, west.client.SetHold(t.Context(), "orders", btrlog.Hold{Name: "local", From: 1}))
	unchanged(func() {
		east.wantCode(1, "mirror switch --accept-loss"+toWest, "the hold local", "has stopped no writer")
	}, east, west)
	rig.Fill(t, log.Writer, 1)

	west.do("mirror promote --accept-loss", "gap: export,local")
	unchanged(func() { west.do("mirror rejoin --dry-run"+toEast, "LSNs 7 to 9", "gap: export") }, east, west)
	output := west.do(fmt.Sprint("mirror rejoin --save ", t.TempDir(), toEast), "3 records", "gap: export")
	if strings.Contains(output, "dry run") {
		t.Error(output)
	}
}

func TestALimitThatTakesRecordsAtOnceNeedsConsent(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	log := s.fill("orders", "shop")
	rig.Must(t, log.Archive(t.Context(), logRecords))
	rig.Must(t, log.Archive(t.Context(), rig.Fill(t, log.Writer, 2))) // the newest object always stays

	unchanged(func() {
		s.wantCode(2, "log set --retain 1B orders", "was not changed", "LSN 1..6", "--yes")
		s.wantCode(2, "log set --retain-age 1ms orders", "was not changed", "--yes")
	}, s)
	s.wantCode(2, "log set --retain 1GiB --retain-age 30d orders", "it has no mark", "--yes")
	s.do("log set --retain 1GiB --retain-age 30d --yes orders")
	s.do("log set --retain 1B --yes orders")
	s.do("log set --retain 2B orders")

	s.fill("unarchived")
	s.wantCode(2, "log set --retain 9B unarchived", "LSN 1..6", "--yes")
	s.wantCode(2, "log set --retain-age 6m unarchived", "LSN 1..6", "--yes")
	s.do("log set --dry-run --retain-age 6m unarchived", "would lose LSN 1..6")
	s.do("log mark --kind shop --trimmable --yes unarchived")
	s.do("log set --retain 1MiB --retain-age 2h unarchived")
}

func TestAGroupsHoldsChangeOnlyWithConsent(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.do("log create orders")
	s.do("group create shop orders")
	info, err := s.client.Info(t.Context(), "orders")
	rig.Must(t, err)
	hold := info.Holds[0].Name

	unchanged(func() {
		for _, line := range []string{
			"release orders " + hold, "hold --expiry 1s orders " + hold, "release shop order",
		} {
			s.wantCode(2, "log "+line, "a group's hold", "--yes")
		}
		s.wantCode(2, "export --to "+t.TempDir()+" --hold "+hold+" orders", "choose another name")
		s.wantCode(2, "export --to "+t.TempDir()+" --hold protect orders", "choose another name")
	}, s)
	s.do("log release --yes orders " + hold)
}
