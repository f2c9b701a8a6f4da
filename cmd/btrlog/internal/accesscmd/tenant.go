package accesscmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/base/input"
	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/cli"
	"github.com/btrlog/btrlog/internal/cli/ca"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/node"
)

// TenantCommand returns the command 'btrlog tenant'.
func TenantCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "tenant",
		Short: "Set and show the quotas of tenants",
		Long: `Set and show the quotas of tenants. These commands need --store or credentials. The
credentials must allow the admin operation for 'set', and the monitor operation for
'show', except for one's own tenant.

A tenant owns the logs whose names start with its name and a dot, such as acme.orders. You
do not have to create a tenant: issue a certificate or a token with --tenant. A tenant
without settings has no limits.`,
	}
	cli.Group(cmd)
	var c cli.Connection
	c.Flags(cmd)
	cmd.AddCommand(tenantSet(&c), tenantShow(&c))
	return cmd
}

const tenantSetLong = `Change the settings of a tenant. Only the flags that you give change anything. A limit of 0
means no limit. The nodes apply a change within about ten seconds.

Each node enforces the limits separately, except --logs, which counts the whole cluster.
If a request exceeds a rate limit, the node refuses it at once and tells the client how
long to wait.

All credentials of a tenant share its rates, unless they name a class. Each class has its
own rates, so that a batch job cannot starve a service. With --class, the four rate flags
apply to that class. A class does not inherit the tenant's rates. A credential that names
an unknown class gets the tenant's rates.

--disable refuses all credentials of the tenant until you give --enable. --revoke-issued
permanently refuses the credentials issued so far; later ones are accepted. The cutoff for
--revoke-issued is the current time on this host's clock. Neither flag affects the
tenant's logs.

` + copiesHelp

type tenantFlags struct {
	reach     reach
	authority ca.Authority

	appends, opens, logs          int64
	bytes, readBytes, unarchived  cli.ByteSize
	class, removeClass            string
	disable, enable, revoke, json bool
}

var rateFlags = []string{"appends", "bytes", "opens", "read-bytes"}

func tenantSet(c *cli.Connection) *cobra.Command {
	var o tenantFlags
	cmd := &cobra.Command{
		Use:   "set NAME",
		Short: "Change a tenant's limits, disable it, or revoke its credentials",
		Long:  tenantSetLong,
		Example: `  btrlog tenant set acme --appends 20000 --bytes 50MiB --logs 100 --unarchived 2GiB
  btrlog tenant set acme --class batch --appends 1000 --read-bytes 10MiB
  btrlog tenant set acme --revoke-issued`,
		Args: cli.OneArg("the tenant's name"), ValidArgsFunction: cobra.NoFileCompletions,
	}
	f := cmd.Flags()
	f.StringVar(&o.authority.Dir, "ca", "./btrlog-ca", "the CA `directory`, in which --revoke-issued leaves a note "+
		"for renewals (environment: "+cli.Variable("ca")+")")
	cli.RefuseZero(f, "ca")
	cli.Configurable(f, "")
	o.reach.flag(cmd)
	f.Int64Var(&o.appends, "appends", 0, "limit on appended records per second")
	f.Var(&o.bytes, "bytes", "limit on appended bytes per second, such as 50MiB")
	f.Int64Var(&o.opens, "opens", 0, "limit on opens and other changes of log metadata per second")
	f.Var(&o.readBytes, "read-bytes", "limit on bytes read per second")
	f.Int64Var(&o.logs, "logs", 0, "limit on the number of logs")
	f.Var(&o.unarchived, "unarchived", "limit on the records that a node stores and has not archived yet; "+
		"allow at least two segments per busy log")
	f.StringVar(&o.class, "class", "", "set the rates of the class with this `name`, and create it if necessary")
	f.StringVar(&o.removeClass, "remove-class", "", "remove the class with this `name`")
	f.BoolVar(&o.disable, "disable", false, "refuse all credentials of the tenant")
	f.BoolVar(&o.enable, "enable", false, "undo --disable")
	f.BoolVar(&o.revoke, "revoke-issued", false, "revoke all credentials of the tenant that were issued so far")
	cli.JSONFlag(cmd, &o.json, "the new settings as one JSON object")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		name := args[0]
		if err := o.check(f, name); err != nil { // validate before connecting
			return err
		}
		set := func(ctx context.Context, cmd *cobra.Command, client *btrlog.Client, cat *meta.Catalog) error {
			update, cancel := context.WithTimeout(ctx, c.Timeout)
			defer cancel()
			now := time.Now().UTC().Truncate(time.Second)
			p, err := o.store(update, f, cat, name, now)
			if err != nil {
				return err
			}
			if f.Changed("unarchived") && o.unarchived > 0 {
				warnUnarchived(ctx, cmd.ErrOrStderr(), client, name, int64(o.unarchived))
			}
			if o.revoke {
				// A credential's time of issue is in whole seconds. Wait for the next second, so
				// that a credential issued after this command is valid.
				_ = retry.Sleep(ctx, time.Until(now.Add(time.Second))) // the change is done either way
			}
			err = printTenants(cmd.OutOrStdout(), o.json, &p.Policy, []string{name})
			if o.revoke {
				note := func(a *ca.Authority) error { return a.NoteRevokedThrough(name, now) }
				err = errors.Join(err, noteIn(note, o.authority.Dir, above(c.Credentials.Dir, 1)))
			}
			if o.revoke || o.disable {
				err = errors.Join(err, o.reach.await(ctx, cat, p.Revision, c.Timeout))
			}
			return err
		}
		return c.WithCatalog(set)(cmd, nil)
	}
	return cmd
}

func (o *tenantFlags) store(
	ctx context.Context, f *pflag.FlagSet, cat *meta.Catalog, name string, now time.Time,
) (_ meta.PolicyRecord, err error) {
	var running sources
	if o.enable {
		if running, err = runningSources(ctx, cat); err != nil {
			return meta.PolicyRecord{}, err
		}
	}
	return cat.UpdatePolicy(ctx, func(p *auth.Policy) error {
		if err := running.checkUndo(p.Tokens[auth.DisabledID(name)]); err != nil {
			return err
		}
		if o.enable || o.disable { // the choice is this cluster's own from here on
			delete(p.Tokens, auth.DisabledID(name))
		}
		return o.apply(f, p, name, now)
	})
}

func (o *tenantFlags) check(f *pflag.FlagSet, name string) error {
	if err := auth.CheckLabel("tenant", name); err != nil {
		return cli.AsUsage(err)
	}
	for flag, class := range map[string]string{"class": o.class, "remove-class": o.removeClass} {
		if err := auth.CheckLabel("class", class); f.Changed(flag) && err != nil {
			return cli.Usagef("--%s: %w", flag, err)
		}
	}
	for flag, limit := range map[string]int64{
		"appends": o.appends, "bytes": int64(o.bytes), "opens": o.opens, "read-bytes": int64(o.readBytes),
		"logs": o.logs, "unarchived": int64(o.unarchived),
	} {
		if limit < 0 || limit > auth.MaxLimit {
			return cli.Usagef("--%s is %d; 0 (no limit) to %d are allowed", flag, limit, int64(auth.MaxLimit))
		}
	}
	rates, whole := slices.ContainsFunc(rateFlags, f.Changed), f.Changed("logs") || f.Changed("unarchived")
	switch {
	case o.disable && o.enable:
		return cli.Usagef("--disable and --enable cannot be combined")
	case o.class != "" && (whole || o.disable || o.enable || o.revoke || o.removeClass != ""):
		return cli.Usagef("--class goes only with --appends, --bytes, --opens and --read-bytes; " +
			"the other flags concern the whole tenant")
	case !rates && !whole && !o.disable && !o.enable && !o.revoke && o.removeClass == "":
		return cli.Usagef("nothing to change; give a limit, such as --appends")
	}
	return nil
}

// apply changes the tenant according to the flags that were given.
func (o *tenantFlags) apply(f *pflag.FlagSet, p *auth.Policy, name string, now time.Time) error {
	t := p.Tenants[name]
	set := func(flag string, limit *int64, value int64) {
		if f.Changed(flag) {
			*limit = value
		}
	}
	rates := t.Rates
	if o.class != "" {
		rates = t.Classes[o.class]
	}
	set("appends", &rates.Appends, o.appends)
	set("bytes", &rates.Bytes, int64(o.bytes))
	set("opens", &rates.Opens, o.opens)
	set("read-bytes", &rates.ReadBytes, int64(o.readBytes))
	set("logs", &t.Logs, o.logs)
	set("unarchived", &t.UnarchivedBytes, int64(o.unarchived))
	switch {
	case o.class == "":
		t.Rates = rates
	case t.Classes == nil:
		t.Classes = map[string]auth.Rates{o.class: rates}
	default:
		t.Classes[o.class] = rates
	}
	if _, ok := t.Classes[o.removeClass]; !ok && o.removeClass != "" {
		return cli.Hint(fmt.Errorf("tenant %s has no class %s; nothing was changed", name, o.removeClass),
			"'btrlog tenant show' lists the classes")
	}
	delete(t.Classes, o.removeClass)
	t.Disabled = o.disable || t.Disabled && !o.enable
	if o.revoke && now.After(t.RevokedThrough) { // a slow clock must not undo an earlier revocation
		t.RevokedThrough = now
	}
	p.Tenants[name] = t
	return nil
}

// warnUnarchived warns if a limit leaves no room to fill one segment while another is archived.
func warnUnarchived(ctx context.Context, stderr io.Writer, client *btrlog.Client, tenant string, limit int64) {
	const defaultSegment = 16 << 20
	var segment int64
	whose := "a new log"
	for info, err := range client.Logs(ctx, tenant+".") {
		if err == nil && info.Options.SegmentBytes > segment { // a warning is no reason to fail
			segment, whose = info.Options.SegmentBytes, "log "+info.Name
		}
	}
	if least := 2 * cmp.Or(segment, defaultSegment); limit < least {
		fmt.Fprintf(stderr, "btrlog: warning: --unarchived is below two segments of %s (%s); appends may stall until "+
			"a partial segment reaches its flush age; raise the limit, or use smaller segments\n",
			whose, cli.HumanBytes(least))
	}
}

func tenantShow(c *cli.Connection) *cobra.Command {
	var asJSON bool
	cmd := &cobra.Command{
		Use:   "show [NAME]",
		Short: "Show the settings of one tenant, or of all that have settings",
		Long: `Show the settings of one tenant, or of all tenants that have settings. Each class has its
own row. A dash means no limit.`,
		Example: `  btrlog tenant show
  btrlog tenant show acme --json | jq .appends_per_second`,
		Args: cli.AtMostOne("the tenant's name"), ValidArgsFunction: cobra.NoFileCompletions,
	}
	cli.JSONFlag(cmd, &asJSON, "one line of JSON per tenant; limits that are not set are omitted")
	cmd.RunE = func(cmd *cobra.Command, names []string) error {
		if len(names) > 0 {
			if err := auth.CheckLabel("tenant", names[0]); err != nil {
				return cli.AsUsage(err)
			}
		}
		return c.WithCatalog(func(ctx context.Context, cmd *cobra.Command, _ *btrlog.Client, cat *meta.Catalog) error {
			ctx, cancel := context.WithTimeout(ctx, c.Timeout)
			defer cancel()
			var p meta.PolicyRecord
			var err error
			lacks := c.Lacks(auth.Monitor) // a refusal would end up in the audit log
			if !lacks {
				p, err = cat.LoadPolicy(ctx)
			}
			if lacks || errors.Is(err, btrlog.ErrDenied) {
				if own, name := ownPolicy(ctx, c); name != "" && (len(names) == 0 || names[0] == name) {
					return printTenants(cmd.OutOrStdout(), asJSON, own, []string{name})
				}
			}
			if lacks {
				p, err = cat.LoadPolicy(ctx)
			}
			if err != nil {
				return err
			}
			if len(names) == 0 {
				names = slices.Sorted(maps.Keys(p.Tenants))
			}
			return printTenants(cmd.OutOrStdout(), asJSON, &p.Policy, names)
		})(cmd, nil)
	}
	return cmd
}

// ownPolicy asks the nodes for the user's tenant and its settings. The name is empty if the user
// has no tenant, or if no node tells.
func ownPolicy(ctx context.Context, c *cli.Connection) (p *auth.Policy, tenant string) {
	for _, address := range c.Nodes {
		var q node.Quota
		ask, cancel := context.WithTimeout(ctx, cli.ReplyTimeout)
		err := c.GetJSON(ask, address, node.QuotaPath, &q)
		if cancel(); err != nil {
			continue
		}
		if p = new(auth.Policy); q.Settings != nil {
			p.Tenants = map[string]auth.Tenant{q.Tenant: *q.Settings}
		}
		return p, q.Tenant
	}
	return nil, ""
}

func printTenants(w io.Writer, asJSON bool, p *auth.Policy, names []string) error {
	count := func(n int64) string { return cli.OrElse(n > 0, strconv.FormatInt(n, 10), "-") }
	size := func(n int64) string { return cli.OrElse(n > 0, input.FormatSize(n), "-") }
	rates := func(tenant, class string, r auth.Rates) []string {
		return []string{tenant, class, count(r.Appends), size(r.Bytes), count(r.Opens), size(r.ReadBytes)}
	}
	rows := [][]string{{"TENANT", "CLASS", "APPENDS/S", "BYTES/S", "OPENS/S", "READ/S", "LOGS", "UNARCHIVED", "STATE"}}
	for _, name := range names {
		t, known := p.Tenants[name]
		if asJSON {
			if err := cli.PrintJSON(w, struct {
				Name string `json:"name"`
				auth.Tenant
			}{name, t}); err != nil {
				return err
			}
			continue
		}
		state := cli.OrElse(t.Disabled, "disabled", cli.OrElse(known, "enabled", "no settings"))
		if !t.RevokedThrough.IsZero() {
			state += "; credentials issued through " + cli.Stamp(t.RevokedThrough) + " are revoked"
		}
		rows = append(rows, append(rates(name, "(default)", t.Rates), count(t.Logs), size(t.UnarchivedBytes), state))
		for _, class := range slices.Sorted(maps.Keys(t.Classes)) {
			rows = append(rows, append(rates(name, class, t.Classes[class]), "shared", "shared", "shared"))
		}
	}
	switch {
	case asJSON:
		return nil
	case len(names) == 0:
		_, err := fmt.Fprintln(w, "no tenant has settings")
		return err
	}
	return cli.PrintRows(w, rows)
}
