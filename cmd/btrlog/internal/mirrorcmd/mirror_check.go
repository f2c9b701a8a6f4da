package mirrorcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/mirror"
	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/cli"
	"github.com/btrlog/btrlog/own"
)

const checkLong = `Find out before a disaster whether the second region could take over. Run the command there,
with the files that its programs would use. It changes nothing, and checks these things:

  copies       each log has a whole copy that is less than a minute behind, PostgreSQL's base
               backups have arrived, and no log refers to one that is left out
  policy       the logs' tenants have the same limits there, and the same credentials are revoked
  credentials  the nodes there accept each --program-credentials, and for each log one of them
               may read and append
  keys         for each encrypted log, a --program-key-file decrypts the oldest and the newest
               record of the copy

It needs the rights read and monitor in both clusters, and exits with 1 if it finds a problem.
Without flags, it takes the two clusters and the logs from the settings of 'mirror run', such as
mirror.to.`

// shownProblems is how many problems of one kind are printed. --json prints all of them.
const shownProblems = 10

// checking holds the flags of 'mirror check'.
type checking struct {
	*group
	credentials, keyFiles []string
	asJSON                bool
}

// finding is the result of one kind of check.
type finding struct {
	Check    string   `json:"check"`
	Problems []string `json:"problems"`
}

func (g *group) check() *cobra.Command {
	c := &checking{group: g}
	cmd := &cobra.Command{
		Use:   "check [LOG...]",
		Short: "Check that the second region has all that it would need",
		Long:  checkLong,
		Example: `  btrlog mirror check --nodes east-1:4460 --to-nodes west-1:4460 \
    --program-credentials /etc/shop/btrlog --program-key-file /etc/shop/keys`,
		ValidArgsFunction: g.conn.CompleteName,
		Args:              cobra.ArbitraryArgs,
	}
	f := cmd.Flags()
	f.StringArrayVar(&c.credentials, "program-credentials", nil,
		"`directory` with the credentials that a program would use in the second region; may be repeated")
	f.StringArrayVar(&c.keyFiles, "program-key-file", nil,
		"key `file` that a program would use in the second region; may be repeated")
	cli.RefuseZero(f, "program-credentials", "program-key-file")
	cli.JSONFlag(cmd, &c.asJSON, "the checks and their problems as a JSON list")
	g.other.ClusterFlags(cmd)
	cmd.RunE = g.withBoth(c.run)
	return cmd
}

func (c *checking) run(ctx context.Context, cmd *cobra.Command, s sides, logs []string) error {
	if err := cmp.Or(settle("--program-credentials", c.credentials),
		settle("--program-key-file", c.keyFiles)); err != nil {
		return err
	}
	if len(logs) == 0 {
		logs = c.mirrored
	}
	ready, err := mirror.Check(ctx, s.from, s.to, c.options(cmd, logs))
	if err != nil {
		return err
	}
	credentials, err := c.checkCredentials(ctx, s.to, ready.Copies)
	if err != nil {
		return err
	}
	keys, err := c.checkKeys(ctx, cmd, s.to, ready.Copies)
	if err != nil {
		return err
	}
	findings := []finding{
		{Check: "copies", Problems: ready.Logs},
		{Check: "policy", Problems: ready.Policy},
		{Check: "credentials", Problems: credentials},
		{Check: "keys", Problems: keys},
	}
	if err := c.print(cmd.OutOrStdout(), findings); err != nil {
		return err
	}
	if slices.ContainsFunc(findings, func(f finding) bool { return len(f.Problems) > 0 }) {
		return &cli.ExitError{Code: cli.ExitFailure}
	}
	return nil
}

// settle reads each value of a repeated flag as any other path is read.
func settle(flag string, paths []string) (err error) {
	for i, path := range paths {
		if paths[i], err = cli.SettleArgument(flag, path); err != nil {
			return err
		}
	}
	return nil
}

func (c *checking) print(w io.Writer, findings []finding) error {
	var rows [][]string
	for i, f := range findings {
		findings[i].Problems = append([]string{}, f.Problems...) // JSON gets a list
		if len(f.Problems) == 0 {
			rows = append(rows, []string{f.Check, "ok"})
		}
		for _, problem := range f.Problems[:min(len(f.Problems), shownProblems)] {
			rows = append(rows, []string{f.Check, "PROBLEM: " + cli.OneLine(problem)})
		}
		if more := len(f.Problems) - shownProblems; more > 0 {
			rows = append(rows, []string{f.Check, fmt.Sprintf("and %d more; --json lists all", more)})
		}
	}
	if c.asJSON {
		return cli.PrintJSON(w, findings)
	}
	return cli.PrintRows(w, rows)
}

// checkCredentials asks the nodes, because access to the bucket says nothing about them.
func (c *checking) checkCredentials(
	ctx context.Context, target *btrlog.Client, copies []string,
) (problems []string, _ error) {
	nodes, err := target.Nodes(ctx)
	if err != nil {
		return nil, err
	}
	cfg := btrlog.Config{Timeout: c.conn.Timeout, Logger: slog.New(slog.DiscardHandler)}
	for _, node := range nodes {
		cfg.Nodes = append(cfg.Nodes, cli.HTTPAddress(node))
	}
	if len(c.credentials) == 0 {
		if _, err := writableBy(ctx, cfg, nil); err != nil {
			return []string{"a program without credentials is refused, so give --program-credentials: " +
				cli.Message(err)}, nil
		}
		return nil, nil
	}
	open := copies
	for _, dir := range c.credentials {
		cfg.Credentials = btrlog.Credentials{Dir: dir}
		writable, err := writableBy(ctx, cfg, open)
		if err != nil {
			problems = append(problems, dir+": "+cli.Message(err))
		}
		open = slices.DeleteFunc(slices.Clone(open), func(name string) bool { return writable[name] })
		login := cli.Login{Credentials: cfg.Credentials}
		if login.Load() == nil { // writableBy has reported any error
			for _, warning := range login.Warnings() {
				problems = append(problems, dir+": "+warning)
			}
		}
	}
	for _, name := range open {
		problems = append(problems, "none of the credentials may read and append to log "+name)
	}
	return problems, nil
}

// writableBy returns those of the logs that a configuration's credentials may read and append to.
func writableBy(ctx context.Context, cfg btrlog.Config, logs []string) (map[string]bool, error) {
	client, err := btrlog.Connect(ctx, cfg)
	if err != nil {
		return nil, err
	}
	defer func() { _ = client.Close() }() // it has written nothing
	login := cli.Login{Credentials: cfg.Credentials}
	if err := login.Load(); err != nil || len(logs) == 0 || login.Lacks(auth.Read) || login.Lacks(auth.Append) {
		return nil, err
	}
	writable := map[string]bool{}
	for log, err := range client.Logs(ctx, "") { // the nodes list only what the credentials cover
		if err != nil && !cli.DamagedMetadata(err) {
			return nil, err
		}
		writable[log.Name] = true
	}
	return writable, nil
}

func (c *checking) checkKeys(
	ctx context.Context, cmd *cobra.Command, target *btrlog.Client, copies []string,
) (problems []string, _ error) {
	clients := map[string]*btrlog.Client{} // by key ring
	for _, file := range c.keyFiles {
		ring, err := btrlog.LoadKeyRing(file)
		if err != nil {
			problems = append(problems, cli.Message(err))
			continue
		}
		c.conn.KeyFile = file
		client, err := c.conn.ConnectElsewhere(ctx, cmd, c.other)
		if err != nil {
			return nil, err
		}
		defer func() { _ = client.Close() }() // it has written nothing
		clients[ring.ID()] = client
	}
	for log, err := range target.Logs(ctx, "") {
		if err != nil && !cli.DamagedMetadata(err) {
			return nil, err
		}
		if log.KeyRing == "" || !slices.Contains(copies, log.Name) {
			continue
		}
		if clients[log.KeyRing] == nil {
			problems = append(problems, fmt.Sprintf("log %s needs the key ring %s; give its file with "+
				"--program-key-file", log.Name, log.KeyRing))
		} else if err := readEnds(ctx, clients[log.KeyRing], log.Name); err != nil {
			advice := cli.OrElse(errors.Is(err, btrlog.ErrKey), "; copy the present key file to this region", "")
			problems = append(problems, strings.TrimPrefix(cli.Message(err), "btrlog: ")+advice)
		}
	}
	return problems, nil
}

// readEnds decrypts the oldest and the newest record, which need the oldest and the newest key.
func readEnds(ctx context.Context, client *btrlog.Client, name string) error {
	reader, err := client.AcceptingLag().OpenReader(ctx, name)
	if err != nil {
		return err
	}
	tail, err := reader.Tail(ctx)
	if err != nil {
		return err
	}
	info := reader.Info()
	for _, lsn := range []btrlog.LSN{info.TrimBefore, own.Surviving(info, tail)} {
		if lsn < info.TrimBefore || lsn > tail || own.Surviving(info, lsn) != lsn {
			continue
		}
		if _, err := reader.Read(ctx, lsn, nil); err != nil {
			return err
		}
	}
	return nil
}
