package accesscmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/big"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/cli"
	"github.com/btrlog/btrlog/internal/cli/ca"
	"github.com/btrlog/btrlog/internal/meta"
)

const revokeLong = `Revoke %[1]ss. The nodes refuse them within about ten seconds, even on open connections.
Name each %[1]s by its file or credentials directory, or by --id. To find an id, use
'btrlog %[2]s' or 'btrlog audit'. To revoke all credentials of a tenant, use
'btrlog tenant set --revoke-issued'. A directory also stands for the earlier %[1]ss
that it has held, because its holder may still have those.

` + copiesHelp + `

The list of revocations is kept in the object store. To change it, you need --store or
credentials that allow the admin operation. The command refuses to revoke the credential
that it connects with.

--prune removes the entries of %[1]ss that expired more than an hour ago. An entry made
with --id has no known expiry, so it stays until you undo it.`

type revokeFlags struct {
	cli.Connection
	kind                           auth.Kind
	ids                            []string
	reason                         string
	undo, prune, list, force, json bool

	reach     reach
	authority ca.Authority
	targets   []*ca.Credential
}

// revocation is one entry of the list, as the command prints it.
type revocation struct {
	Kind auth.Kind `json:"kind"`
	ID   string    `json:"id"`
	auth.Revocation
	// Outcome says what the command did. It is empty with --list.
	Outcome string `json:"outcome,omitempty"`
}

func revokeCommand(kind auth.Kind) *cobra.Command {
	o := revokeFlags{kind: kind}
	group, show, id := "cert", "cert show", "5e0c1f7a9b3d44e1a07c62b8f19d05aa7c31e4f6"
	if kind == auth.Token {
		group, show, id = "token", "token inspect", "k3vq7n2xw5tflw2hjojohfmsdq"
	}
	cmd := &cobra.Command{
		Use:         "revoke [PATH ...]",
		Annotations: cli.Traits(cli.Final),
		Short:       fmt.Sprintf("Revoke %ss, or list and undo revocations", kind),
		Long:        fmt.Sprintf(revokeLong, kind, show),
		Example: fmt.Sprintf(`  btrlog %[1]s revoke ./billing --reason 'the laptop was stolen'
  btrlog %[1]s revoke --list
  btrlog %[1]s revoke --undo --id %[2]s
  btrlog %[1]s revoke --prune`, group, id),
	}
	if kind == auth.Certificate {
		caFlag(cmd, &o.authority)
		cli.Configurable(cmd.Flags(), "")
	}
	o.Flags(cmd)
	f := cmd.Flags()
	f.StringArrayVar(&o.ids, "id", nil, fmt.Sprintf("`id` of a %s, instead of its file; repeatable", kind))
	f.StringVar(&o.reason, "reason", "", "`text` to store with the revocation")
	f.BoolVar(&o.force, "force", false, "accept a short --id; other issuers may assign such ids")
	f.BoolVar(&o.undo, "undo", false, fmt.Sprintf("make the %ss valid again", kind))
	f.BoolVar(&o.prune, "prune", false, fmt.Sprintf("remove the entries of expired %ss", kind))
	f.BoolVar(&o.list, "list", false, fmt.Sprintf("list the revoked %ss, and change nothing", kind))
	o.reach.flag(cmd)
	cli.JSONFlag(cmd, &o.json, "one line of JSON per "+string(kind))
	cmd.RunE = func(cmd *cobra.Command, paths []string) error {
		if err := o.check(cmd, paths); err != nil { // validate before connecting
			return err
		}
		return o.WithCatalog(o.run)(cmd, nil)
	}
	return cmd
}

// minIDBytes holds the length of the shortest ids that this program issues. A certificate's serial
// number has 40 digits unless it starts with zeros.
var minIDBytes = map[auth.Kind]int{auth.Token: 26, auth.Certificate: 32}

func revokeWith(kind auth.Kind) string {
	return fmt.Sprintf("use 'btrlog %s revoke'", cli.OrElse(kind == auth.Token, "token", "cert"))
}

// check validates the flags and fills in o.targets.
func (o *revokeFlags) check(cmd *cobra.Command, paths []string) (err error) {
	switch some := len(paths)+len(o.ids) > 0; {
	case o.list && (some || o.undo || o.prune):
		return cli.Usagef("--list cannot be combined with a change")
	case !some && (o.undo || !o.list && !o.prune):
		return cli.Usagef("name a %s by its file or by --id", o.kind)
	case len(o.reason) > 256:
		return cli.Usagef("--reason has %d bytes; at most 256 are allowed", len(o.reason))
	}
	for _, id := range o.ids {
		// The list accepts any id, so revoking a mistyped id would appear to succeed but have no
		// effect.
		for _, kind := range []auth.Kind{auth.Token, auth.Certificate} {
			if rest, ok := strings.CutPrefix(id, string(kind)+":"); ok && kind != o.kind {
				return cli.Usagef("--id names a %s; %s", kind, revokeWith(kind))
			} else if ok { // the form in the audit log
				id = rest
			}
		}
		if len(id) < minIDBytes[o.kind] && !o.force && !o.undo {
			return cli.Usagef("--id %q is too short for the id of a %s, which is not its holder's name; "+
				"give the whole id, or --force if another issuer assigned this one", id, o.kind)
		}
		if o.kind == auth.Certificate { // other tools print capitals, colons and leading zeros
			serial, ok := new(big.Int).SetString(strings.ReplaceAll(id, ":", ""), 16)
			if !ok || serial.Sign() < 0 {
				return cli.Usagef("--id %.50q is not a certificate's serial number in hexadecimal", id)
			}
			id = serial.Text(16)
		}
		if id == "" || len(id) > 256 {
			return cli.Usagef("--id must have 1 to 256 bytes")
		}
		o.targets = append(o.targets, &ca.Credential{ID: id})
	}
	for _, path := range paths {
		var c *ca.Credential
		switch hasToken, hasCert := cli.Exists(path, auth.TokenFile), cli.Exists(path, auth.CertFile); {
		case o.kind == auth.Token && hasCert && !hasToken:
			return cli.Usagef("%s holds a certificate; %s", path, revokeWith(auth.Certificate))
		case o.kind == auth.Certificate && hasToken && !hasCert:
			return cli.Usagef("%s holds a token; %s", path, revokeWith(auth.Token))
		}
		if o.kind == auth.Token {
			c, _, err = ca.ReadToken(path, cmd.InOrStdin())
		} else {
			c, _, err = ca.ReadCertificate(path)
		}
		if err != nil {
			return err
		}
		o.targets = append(o.targets, c)
		if !o.undo { // an earlier one may have been revoked for a reason of its own
			earlier, err := ca.Replaced(path, o.kind)
			if err != nil {
				return err
			}
			o.targets = append(o.targets, earlier...)
		}
	}
	return nil
}

func (o *revokeFlags) run(whole context.Context, cmd *cobra.Command, _ *btrlog.Client, cat *meta.Catalog) error {
	ctx, cancel := context.WithTimeout(whole, o.Timeout)
	defer cancel()
	var done []revocation
	if o.list {
		p, err := cat.LoadPolicy(ctx)
		if err != nil {
			return err
		}
		for id, r := range p.Revoked(o.kind) {
			if !auth.IsDisabledID(id) {
				done = append(done, revocation{o.kind, id, r, ""})
			}
		}
		slices.SortFunc(done, func(a, b revocation) int { return cmp.Or(a.At.Compare(b.At), cmp.Compare(a.ID, b.ID)) })
		return o.print(cmd.OutOrStdout(), done)
	}
	if err := o.checkLockout(cmd); err != nil {
		return err
	}
	running, err := runningSources(ctx, cat)
	if err != nil && o.undo {
		return err
	}
	now := time.Now().UTC().Truncate(time.Second)
	stored, err := cat.UpdatePolicy(ctx, func(p *auth.Policy) error {
		for _, c := range o.targets {
			if err := running.checkUndo(p.Revoked(o.kind)[c.ID]); err != nil && o.undo {
				return err
			}
		}
		done = o.apply(p.Revoked(o.kind), now)
		return nil
	})
	if err != nil {
		return err
	}
	err = errors.Join(o.note(), o.print(cmd.OutOrStdout(), done))
	if o.undo || len(o.targets) == 0 {
		return err
	}
	return errors.Join(err, o.reach.await(whole, cat, stored.Revision, o.Timeout))
}

// checkLockout refuses to revoke the credential in use. Its holder could not undo that.
func (o *revokeFlags) checkLockout(cmd *cobra.Command) error {
	if o.undo || cli.UsesStore(cmd) || o.Files == nil {
		return nil
	}
	var own string
	switch m := o.Files.Current(); {
	case o.kind == auth.Certificate && m.Token == "" && m.Certificate != nil:
		own = m.Certificate.Leaf.SerialNumber.Text(16)
	case o.kind == auth.Token && m.Token != "":
		t, err := auth.ParseToken(m.Token)
		if err != nil {
			return err
		}
		own = t.ID()
	}
	if slices.ContainsFunc(o.targets, func(c *ca.Credential) bool { return c.ID == own }) {
		return cli.Hint(fmt.Errorf("this command connects with %s %s; nothing was changed", o.kind, own),
			"renew or replace that credential first, then revoke the old one with --id")
	}
	return nil
}

// apply changes the list and describes each change.
func (o *revokeFlags) apply(revoked map[string]auth.Revocation, now time.Time) (done []revocation) {
	if o.prune {
		for _, id := range slices.Sorted(maps.Keys(revoked)) {
			if r := revoked[id]; !r.Expires.IsZero() && now.Sub(r.Expires) > auth.PruneAfter {
				delete(revoked, id)
				done = append(done, revocation{o.kind, id, r, "pruned"})
			}
		}
	}
	for _, c := range o.targets {
		r, listed := revoked[c.ID]
		var outcome string
		switch {
		case o.undo:
			delete(revoked, c.ID)
			outcome = cli.OrElse(listed, "no longer revoked", "was not revoked")
		case listed && r.CarriedFrom() == "": // one that a mirror has brought becomes this cluster's own
			outcome = "already revoked"
		default:
			r, outcome = auth.Revocation{At: now, Reason: o.reason, Expires: c.Expires}, "revoked"
			revoked[c.ID] = r
		}
		done = append(done, revocation{o.kind, c.ID, r, outcome})
	}
	return done
}

func (o *revokeFlags) print(w io.Writer, all []revocation) (err error) {
	rows := [][]string{{"ID", "REVOKED", "EXPIRES", "REASON"}}
	for _, r := range all {
		switch {
		case o.json:
			err = cli.PrintJSON(w, r)
		case o.list:
			rows = append(rows, []string{cli.Printable(r.ID), cli.Stamp(r.At),
				cli.OrElse(r.Expires.IsZero(), "unknown", cli.Stamp(r.Expires)), cli.OrDash(cli.Printable(r.Reason))})
		default:
			_, err = fmt.Fprintf(w, "%s %s: %s\n", r.Kind, cli.Printable(r.ID), r.Outcome)
		}
		if err != nil {
			return err
		}
	}
	switch {
	case o.json:
	case len(all) == 0:
		_, err = fmt.Fprintln(w, cli.OrElse(o.list, fmt.Sprintf("no %s is revoked", o.kind), "nothing to prune"))
	case o.list:
		err = cli.PrintRows(w, rows)
	}
	return err
}
