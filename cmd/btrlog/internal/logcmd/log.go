// Package logcmd implements 'btrlog log' and 'btrlog key'.
package logcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"runtime/debug"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/cli"
	"github.com/btrlog/btrlog/internal/cli/admin"
	"github.com/btrlog/btrlog/internal/cluster/survey"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/own"
)

// Command returns the command 'btrlog log'.
func Command(formats []own.Format) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "log",
		Short: "Create, list, read and write logs",
		Long: `Create, list, read and write the logs of a cluster.

Without --store or --nodes, these commands connect to ` + cli.DefaultListen + `,
where 'btrlog dev' listens.`,
	}
	cli.Group(cmd)
	var c cli.Connection
	c.Flags(cmd)
	c.LogOf = cli.FirstArgument
	cli.Grouped(cmd, "Logs", logCreate(&c), logList(&c), logInfo(&c), logCopy(&c, formats),
		logDelete(&c, formats))
	cli.Grouped(cmd, "Records", logAppend(&c), logCat(&c), logExport(&c, formats), logFollow(&c), logTrim(&c),
		logSet(&c))
	cli.Grouped(cmd, "Holds", logHold(&c), logRelease(&c), logProtect(&c))
	cli.Grouped(cmd, "Ownership and placement", logMark(&c), logFence(&c), logReplace(&c), logRecover(&c),
		logDiscard(&c))
	return cmd
}

func logCreate(c *cli.Connection) *cobra.Command {
	var o btrlog.LogOptions
	var segment cli.ByteSize
	var retain cli.KeptSize
	var durability string
	var mark btrlog.Mark
	var asJSON, exactKind bool
	cmd := &cobra.Command{
		Use:   "create NAME",
		Short: "Create a log",
		Long: `Create a log. A name consists of 1 to 128 letters, digits, '.', '_' and '-'. It must begin
and end with a letter or digit.

By default, a log has three nodes, and a record is committed once two of them have it on
disk. With --key-file, the log is encrypted; see 'btrlog key'.

With --survive, you name the failures instead of the numbers. The command changes nothing
if the cluster cannot keep that promise, and says what is missing.

  profile          nodes/quorum  zones  appends survive       records survive
  node             3/2           1      a node                a node
  zone             3/2           3      a zone                a zone
  zone+node        6/4           3      a zone                a zone and a node
  zone+node-cheap  4/4           2      a zone, with a pause  a zone and a node`,
		Example: `  btrlog log create orders
  btrlog log create --survive zone+node payments
  btrlog log create --n 5 --qw 3 --segment 64MiB --retain-age 168h audit`,
		Args: cli.OneArg("the log's name"), ValidArgsFunction: cobra.NoFileCompletions,
	}
	f := cmd.Flags()
	f.StringVar((*string)(&o.Survive), "survive", "", surviveHelp)
	f.IntVar(&o.Replicas, "n", 0, "number of nodes that store the log (default 3)")
	f.IntVar(&o.WriteQuorum, "qw", 0,
		"write quorum: how many nodes must store a record before it is committed (default: a majority)")
	f.IntVar(&o.Zones, "zones", 0, "minimum number of zones that the nodes must span (default: as many as possible)")
	f.StringSliceVar(&o.Nodes, "on", nil, "names of the nodes to use (default: automatic placement)")
	f.Var(&segment, "segment", "size at which a segment is cut and archived, such as 16MiB (default 16MiB)")
	f.IntVar(&o.Window, "window", 0, "maximum number of uncommitted records (default 1024)")
	f.StringVar(&durability, "durability", string(btrlog.Disk),
		"where a record must be before a node acknowledges it: disk or memory; with memory durability, "+MemoryRisk)
	f.DurationVar(&o.FlushAge, "flush-age", 0,
		"age at which a partial segment is archived; negative means never (default 5m)")
	f.DurationVar(&o.RetainAge, "retain-age", 0, "keep archived records for this long, such as 168h; "+
		"whole segments are trimmed every ten minutes (default: keep everything)")
	f.Var(&retain, "retain", "keep this many archived bytes, such as 100GiB; the oldest segments are trimmed every "+
		"ten minutes (default: keep everything)")
	cli.Speaks(f, "retain", "0", "any size", "any")
	f.BoolVar(&o.Positions, "positions", false,
		"let the writer give each record a position, such as a byte offset or a timestamp")
	markFlags(cmd, &mark)
	f.BoolVar(&exactKind, "exact-kind", false, "take the kind even if it looks misspelt")
	cli.JSONFlag(cmd, &asJSON, "the new log as one JSON object, as 'log info' prints it")
	run := c.With(func(ctx context.Context, cmd *cobra.Command, client *btrlog.Client, args []string) error {
		o.SegmentBytes, o.RetainBytes = int64(segment), int64(retain.ByteSize)
		o.Durability = btrlog.Durability(durability)
		info, err := client.As(mark).Create(ctx, args[0], o)
		if err != nil {
			return err
		}
		if asJSON {
			return cli.PrintJSON(cmd.OutOrStdout(), describe(info))
		}
		_, err = fmt.Fprintf(cmd.OutOrStdout(), "created log %s, id %v: %s, %d must have a record, durability %s\n%s\n",
			info.Name, info.ID, cli.Plural(int64(info.Options.Replicas), "node"), info.Options.WriteQuorum,
			info.Options.Durability, survives(info.Options))
		if err == nil && info.KeyRing != "" {
			_, err = fmt.Fprintf(cmd.OutOrStdout(), "its records are encrypted with key ring %s\n", info.KeyRing)
		}
		return err
	})
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if twice := cli.Repeated(o.Nodes); twice != "" { // validate before connecting
			return cli.Usagef("--on names %s twice; a log has each node once", twice)
		}
		if meant := meantKind(mark.Kind); meant != "" && !exactKind {
			return cli.Usagef("log %q was not created: did you mean --kind %s? That program could not open a log of "+
				"kind %s; if this is your own program's kind, add --exact-kind", args[0], meant, mark.Kind)
		}
		return run(cmd, args)
	}
	return cmd
}

// MemoryRisk is the one wording of what memory durability gives up. The docs repeat it.
const MemoryRisk = "a power failure may lose the last ten seconds of acknowledged records"

// survives describes the failures that a log tolerates. Its data survives the loss of Qw - 1 disks
// at once, and appends continue with N - Qw nodes down.
func survives(o btrlog.LogOptions) string {
	quorum := fmt.Sprintf("%d of %d: ", o.WriteQuorum, o.Replicas)
	kept := fmt.Sprintf("keeps all acknowledged records when %s is lost", cli.Plural(int64(o.WriteQuorum-1), "disk"))
	switch {
	case o.Durability == btrlog.Memory:
		kept = MemoryRisk
	case o.WriteQuorum == 1:
		kept = "one lost disk may lose acknowledged records"
	case o.WriteQuorum > 2:
		kept = fmt.Sprintf("keeps all acknowledged records when %d disks are lost at once", o.WriteQuorum-1)
	}
	if o.Survive != "" {
		quorum = fmt.Sprintf("profile %s, %s", o.Survive, quorum)
	}
	switch down := o.Replicas - o.WriteQuorum; {
	case o.Survive == btrlog.SurviveZoneAndNodeCheap:
		return quorum + kept + "; pauses appends for a few seconds when a node fails"
	case down == 0:
		return quorum + kept + "; rejects appends while a node is down"
	case down == 1:
		return quorum + kept + "; accepts appends while 1 node is down"
	default:
		return quorum + kept + fmt.Sprintf("; accepts appends while %d nodes are down", down)
	}
}

func logList(c *cli.Connection) *cobra.Command {
	var asJSON bool
	var prefix string
	cmd := &cobra.Command{
		Use:     "list",
		Aliases: []string{"ls"},
		Short:   "List the logs, by name",
		Long: `List the logs, by name. A log with parts, such as a set, has one row. To see its parts, give
--prefix with its name and a dot, or --json.`,
		Example: `  btrlog log list
  btrlog log list --json | jq -r 'select(.epoch == 0) | .name'    # never opened`,
		Args: cli.NoArgs,
	}
	cmd.Flags().StringVar(&prefix, "prefix", "", "list only logs whose names begin with this prefix")
	cli.JSONFlag(cmd, &asJSON, "one line of JSON per log, in the format of 'log info'")
	cli.FollowsLogs(cmd)
	cmd.RunE = c.With(func(ctx context.Context, cmd *cobra.Command, client *btrlog.Client, _ []string) error {
		// Each request leaves garbage, but the live heap is small. Collect less often.
		if os.Getenv("GOGC") == "" {
			defer debug.SetGCPercent(debug.SetGCPercent(500))
		}
		// A log with unreadable metadata does not stop the listing.
		list := cli.NewListing(cmd.OutOrStdout(), "NAME", "ID", "EPOCH", "NODES", "QUORUM", "DURABILITY", "CREATED",
			"KIND", "HOLDS", "PARTS", "LABEL")
		wholes := wholeFinder{}
		var failed error
		for info, err := range client.Logs(ctx, prefix) {
			if err != nil {
				failed = cmp.Or(failed, err)
				continue
			}
			d := describe(info)
			d.belongings = wholes.find(ctx, client, info)
			if asJSON {
				err = cli.PrintJSON(list.Out, d)
			} else if d.Whole == "" || !strings.HasPrefix(d.Whole, prefix) {
				err = list.Add(logRow(d)...)
			}
			if err != nil {
				return err
			}
		}
		return errors.Join(list.Flush(), failed)
	})
	return cmd
}

func logInfo(c *cli.Connection) *cobra.Command {
	var asJSON bool
	cmd := &cobra.Command{
		Use:         "info NAME",
		Annotations: cli.Traits(cli.SuggestsCreate),
		Short:       "Show a log's nodes, tail, size, history and options",
		Long: `Show a log's nodes, tail, size, history and options.

The command asks the log's nodes for the tail, which does not disturb the writer. If too
few nodes reply, it shows the tail as unknown, prints the reason, and exits with code 1.

The records up to the archived LSN are in the object store, or trimmed. The size is that of
one copy of the untrimmed records, as they are stored. An archived segment counts whole,
and after any compression. A size that cannot be found within --timeout is shown as
unknown, with the reason, and does not change the exit code.

If you are allowed the monitor operation, the command also shows how many nodes or zones
may fail without losing data, and without stopping appends.

A node with a replaced disk has a new incarnation. The node does not count toward a quorum
until you adopt it with 'btrlog log replace'.`,
		Example: `  btrlog log info orders
  btrlog log info --json orders | jq .tail`,
		Args: cli.OneArg("the log's name"), ValidArgsFunction: c.CompleteName,
	}
	cli.JSONFlag(cmd, &asJSON, "one JSON object")
	cmd.RunE = c.With(func(_ context.Context, cmd *cobra.Command, client *btrlog.Client, args []string) error {
		d, incomplete := inspect(cmd, c, client, args[0])
		if d == nil {
			return incomplete
		}
		var err error
		if asJSON {
			err = cli.PrintJSON(cmd.OutOrStdout(), d)
		} else {
			err = printInfo(cmd.OutOrStdout(), *d)
		}
		return errors.Join(err, incomplete)
	})
	return cmd
}

// description is the JSON form of a log. A key ends with its unit, if it has one. The generation is
// a string, because many JSON tools lose the low bits of large numbers.
type description struct {
	Name       string           `json:"name"`
	ID         string           `json:"id"`
	Epoch      uint64           `json:"epoch"`
	Opener     string           `json:"opener,omitempty"`
	Generation uint64           `json:"generation,omitempty,string"`
	Tail       *btrlog.LSN      `json:"tail,omitempty"` // omitted if not requested or too few nodes replied
	TrimBefore btrlog.LSN       `json:"trim_before"`
	Holds      []hold           `json:"holds,omitempty"`
	Mark       meta.ProgramMark `json:"mark,omitzero"`
	Role       btrlog.Role      `json:"role,omitempty"` // omitted in the log's home
	Home       string           `json:"home,omitempty"`
	Nodes      []member         `json:"nodes"`
	KeyRing    string           `json:"key_ring,omitempty"` // omitted if the log is not encrypted
	belongings
	optionKeys
	FlushAge  int64        `json:"flush_age_ms"` // -1: never
	RetainAge int64        `json:"retain_age_ms"`
	History   []epochStart `json:"history"`
	// Lost lists the untrimmed ranges whose loss the log's owner has accepted.
	Lost    []admin.Lost `json:"lost"`
	Created time.Time    `json:"created"`
	Updated time.Time    `json:"updated"`
	// Protection is omitted if the log has no nodes yet, or if the user may not monitor the nodes.
	Protection *survey.Log `json:"protection,omitempty"`
	// Archived and Size are omitted if they were not requested, or are unknown. SizeUnknown then
	// says why.
	Archived    *btrlog.LSN `json:"archived,omitempty"`
	Size        *int64      `json:"size_bytes,omitempty"`
	SizeUnknown string      `json:"size_unknown,omitempty"`
}

// optionKeys is btrlog.LogOptions with JSON keys. TestEveryOptionHasAKey fails if an option is
// missing here.
type optionKeys struct {
	Survive      btrlog.Profile    `json:"survive,omitempty"`
	Replicas     int               `json:"n"`
	WriteQuorum  int               `json:"qw"`
	Zones        int               `json:"zones"`
	Nodes        []string          `json:"-"` // type description prints the nodes and the ages itself
	SegmentBytes int64             `json:"segment_bytes"`
	Window       int               `json:"window_lsns"`
	Durability   btrlog.Durability `json:"durability"`
	FlushAge     time.Duration     `json:"-"`
	RetainAge    time.Duration     `json:"-"`
	RetainBytes  int64             `json:"retain_bytes"`
	Positions    bool              `json:"positions"`
}

func keysOf(o btrlog.LogOptions) optionKeys {
	return optionKeys{o.Survive, o.Replicas, o.WriteQuorum, o.Zones, o.Nodes, o.SegmentBytes, o.Window, o.Durability,
		o.FlushAge, o.RetainAge, o.RetainBytes, o.Positions}
}

type member struct {
	Name        string `json:"name"`
	Incarnation string `json:"incarnation"`
	Zone        string `json:"zone,omitempty"`
	// Registered is the node's currently registered incarnation, or "" if its registration is
	// unreadable. Current reports whether that incarnation matches the log's metadata. Both are nil
	// until the compare method runs.
	Registered *string `json:"registered_incarnation,omitempty"`
	Current    *bool   `json:"current,omitempty"`
}

// compare checks each node's incarnation in the log's metadata against its current registration.
func (d *description) compare(registered []btrlog.NodeInfo) {
	for i := range d.Nodes {
		m := &d.Nodes[i]
		now := ""
		for _, n := range registered {
			if n.Name == m.Name {
				now = cli.Incarnation(n.Incarnation)
			}
		}
		current := now == m.Incarnation
		m.Registered, m.Current = &now, &current
	}
}

type epochStart struct {
	Epoch btrlog.Epoch `json:"epoch"`
	Start btrlog.LSN   `json:"start"`
}

func membersOf(nodes []btrlog.NodeInfo) []member {
	ms := make([]member, len(nodes))
	for i, n := range nodes {
		ms[i] = member{Name: n.Name, Incarnation: cli.Incarnation(n.Incarnation), Zone: n.Zone}
	}
	return ms
}

func describe(i btrlog.LogInfo) description {
	o := i.Options
	d := description{
		Name:       i.Name,
		ID:         i.ID.String(),
		Epoch:      uint64(i.Epoch),
		Opener:     i.Opener,
		Generation: i.Generation,
		TrimBefore: i.TrimBefore,
		Holds:      holdsOf(i.Holds),
		Mark:       meta.ProgramMark(i.Mark),
		Role:       i.Role,
		Home:       i.Home,
		Nodes:      membersOf(i.Nodes),
		KeyRing:    i.KeyRing,
		optionKeys: keysOf(o),
		FlushAge:   o.FlushAge.Milliseconds(),
		RetainAge:  o.RetainAge.Milliseconds(),
		History:    []epochStart{},
		Lost:       admin.LostOf(i.Lost),
		Created:    i.Created,
		Updated:    i.Updated,
	}
	if o.FlushAge < 0 {
		d.FlushAge = -1
	}
	for _, h := range i.History {
		d.History = append(d.History, epochStart{h.Epoch, h.Start})
	}
	return d
}
