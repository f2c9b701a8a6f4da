package cli

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/mirror"
	"github.com/btrlog/btrlog/internal/meta"
)

// A copy reads like its original, but may lack the last records. So each command that restores,
// diagnoses or reports on a log says when it has met one. It goes on, because that is the drill.

// readers lists those commands. Their Connection has a LogOf. The few that take several logs call
// WarnOfCopies themselves.
var readers = []string{
	"log cat", "log follow", "log export", "log copy", "log info",
	"pg restore", "pg verify", "pg status", "pg doctor", "pg serve",
	"sqlite restore", "sqlite history",
	"group cat", "group info",
	"kafka user list",
}

func (c *Connection) warnReader(ctx context.Context, cmd *cobra.Command, client *btrlog.Client) {
	path := strings.TrimPrefix(cmd.CommandPath(), cmd.Root().Name()+" ")
	if c.LogOf != nil && slices.Contains(readers, path) {
		WarnOfCopies(ctx, cmd, client, c.LogOf(cmd))
	}
}

// WarnOfCopies prints a warning for each log whose home is not the client's cluster. It leaves any
// error to the command, which is about to meet it too.
func WarnOfCopies(ctx context.Context, cmd *cobra.Command, client *btrlog.Client, names ...string) {
	if client.HasSeveralClusters() {
		return
	}
	for _, name := range names {
		warnOfCopy(ctx, cmd, client, name)
	}
}

func warnOfCopy(ctx context.Context, cmd *cobra.Command, client *btrlog.Client, name string) {
	catalog, err := OpenCatalog(client)
	if err != nil {
		return
	}
	// The client's Info would also ask the nodes.
	brief, cancel := context.WithTimeout(ctx, ReplyTimeout)
	defer cancel()
	log, err := catalog.Load(brief, name)
	if err != nil || log.Record.Role.Kind == meta.Writable {
		return
	}

	role := log.Record.Role
	switch {
	case role.Orphan:
		warn(cmd, "log %s was deleted in its home, %s; this is a read-only copy that may lack its last records",
			name, role.Home)
	case role.Home == "":
		warn(cmd, "log %s is a read-only copy whose promotion is unfinished; see 'btrlog mirror status'", name)
	default:
		warn(cmd, "log %s is a read-only copy here, and its home is %s; %s", name, role.Home, lagOf(ctx, client, name))
	}
}

// lagOf says in words what a copy may lack.
func lagOf(ctx context.Context, client *btrlog.Client, name string) string {
	const unknown = "how much it lacks is unknown"
	ctx, cancel := context.WithTimeout(ctx, 2*ReplyTimeout)
	defer cancel()
	status, err := mirror.ReadStatus(ctx, client, []string{name})
	if err != nil || len(status.Logs) == 0 {
		return unknown + "; see 'btrlog mirror status'"
	}

	log := status.Logs[0]
	text := unknown
	if log.LagSeconds != nil {
		lag := time.Duration(*log.LagSeconds * float64(time.Second))
		text = fmt.Sprintf("its last known lag is %v", lag.Round(100*time.Millisecond))
	}
	if log.Problem != "" {
		text += ", and " + log.Problem
	}
	return text
}
