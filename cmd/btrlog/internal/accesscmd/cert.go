// Package accesscmd implements the commands that control access: cert, token, tenant and audit.
package accesscmd

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"net"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/cli"
	"github.com/btrlog/btrlog/internal/cli/ca"
	"github.com/btrlog/btrlog/internal/meta"
)

const certLong = `Create a certificate authority (CA), and issue certificates to nodes and clients. Only
'revoke' needs the cluster. The other commands work on files.

Each node and client needs a credentials directory. Name it with --credentials, or with
BTRLOG_CREDENTIALS (for a node, BTRLOG_NODE_CREDENTIALS). It has these files:
  ca.crt     the trusted CAs
  tls.crt    the holder's certificate
  tls.key    its private key
  token      a client's token, instead of a certificate
  token.pub  on nodes: the public keys that verify tokens

Running programs reload these files within seconds of a change. A replaced file keeps its
owner and group.`

// CertCommand returns the command 'btrlog cert'.
func CertCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "cert",
		Short: "Issue, renew and revoke certificates",
		Long:  certLong,
		Example: `  btrlog cert init
  btrlog cert issue --node n1 --node n2 --node n3
  btrlog node --id n1 --credentials btrlog-ca/nodes/n1 --listen 10.0.0.1:4460 --store "$STORE"
  btrlog cluster status --nodes 10.0.0.1:4460 --credentials btrlog-ca/admin`,
	}
	cli.Group(cmd)
	cmd.AddCommand(certInit(), certIssue(), certRenew(), certShow(), certRotate(), revokeCommand(auth.Certificate))
	return cmd
}

const certInitLong = `Create a CA directory for one cluster. The directory must be absent or empty. It gets
these entries:
  ca.crt, ca.key        the CA, which signs certificates
  token.pub, token.key  the key pair that signs tokens
  admin/                a credentials directory with all rights, valid for a year

Whoever can read this directory controls the cluster. Keep it off the nodes, and back it
up. A running cluster does not need it.`

func certInit() *cobra.Command {
	var a ca.Authority
	var asJSON bool
	life := cli.LongDuration(ca.DefaultCALife)
	cmd := &cobra.Command{
		Use:   "init",
		Short: "Create a CA, a token key and an administrator's credentials",
		Long:  certInitLong,
		Example: `  btrlog cert init
  btrlog cert init --ca /secure/production --life 1825d`,
		Args: cli.NoArgs,
	}
	caFlag(cmd, &a)
	cli.Configurable(cmd.Flags(), "")
	cmd.Flags().Var(&life, "life", "time until the CA expires")
	cli.JSONFlag(cmd, &asJSON, "one line of JSON for the CA and one for the administrator, as 'cert show' does")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if err := a.Create(time.Duration(life)); err != nil {
			return err
		}
		admin, err := a.Issue(a.Path(cli.AdminDir), ca.AdminRequest)
		if err != nil {
			return err
		}
		cas, err := ca.ReadAuthorities(a.Dir)
		if err != nil {
			return err
		}
		out := cmd.OutOrStdout()
		if asJSON {
			return printIssued(out, true, cas[0], admin)
		}
		_, err = fmt.Fprintf(out, `created a CA and a token key in %s, valid until %s; keep this directory secret
%s

Issue a certificate to each node:
  btrlog cert issue%s --node n1 --node n2 --node n3
Act as the administrator:
  export %s=%s
`, a.Dir, cli.Stamp(cas[0].Expires), admin.IssuedLine(), caArgument(cmd, &a), cli.EnvCredentials,
			cli.ShellWord(cli.Absolute(a.Path(cli.AdminDir))))
		return err
	}
	return cmd
}

// caArgument returns the --ca flag that a suggested command needs, with a leading space.
func caArgument(cmd *cobra.Command, a *ca.Authority) string {
	return cli.OrElse(cli.SourceOf(cmd, "ca").Rank == cli.FromFlag, " --ca "+cli.ShellWord(a.Dir), "")
}

const certIssueLong = `Issue certificates to nodes, or to one client. Each holder gets a credentials directory:
nodes/NAME or clients/NAME in the CA directory, unless you give --out. Copy the
credentials directory to the holder's host.

A node's name must equal its --id. BtrLog checks that name, not the node's address. Add
host names or IP addresses only for other programs, such as curl and Prometheus. A gateway
is a client with all operations but admin. Kafka's clients check its host names.

` + cli.GrantHelp

type issueFlags struct {
	gateways []string
	ca.Authority
	cli.GrantFlags
	catalog       catalogGuard
	nodes         []string
	client, out   string
	life          cli.LongDuration
	replace, json bool
}

func certIssue() *cobra.Command {
	o := issueFlags{life: cli.LongDuration(ca.DefaultCertLife)}
	cmd := &cobra.Command{
		Use:   "issue",
		Short: "Issue certificates to nodes or to a client",
		Long:  certIssueLong,
		Example: `  btrlog cert issue --node n1 --node n2 --node n3
  btrlog cert issue --node n4=10.0.0.4 --node n4=n4.example.com --out /etc/btrlog/node
  btrlog cert issue --client billing --tenant acme --ops append,create --life 90d
  btrlog cert issue --client prometheus --ops monitor`,
		Args: cli.NoArgs,
	}
	caFlag(cmd, &o.Authority)
	f := cmd.Flags()
	cli.Configurable(f, "")
	f.StringSliceVar(&o.nodes, "node", nil, "issue a certificate to this node, as `NAME[=HOST]`; repeatable")
	f.StringSliceVar(&o.gateways, "gateway", nil, "issue a certificate for 'btrlog kafka', as `NAME=HOST`; repeatable")
	cli.RefuseZero(f, "gateway")
	f.StringVar(&o.client, "client", "", "issue a certificate to the client with this `name`, which audit logs show")
	o.GrantFlags.Define(cmd)
	o.catalog.define(cmd)
	f.StringVar(&o.out, "out", "", "credentials `directory` to write, for a single holder")
	f.Var(&o.life, "life", "time until the certificate expires; it never outlives the CA")
	f.BoolVar(&o.replace, "replace", false, "overwrite an existing certificate; this does not revoke it")
	cli.JSONFlag(cmd, &o.json, "one line of JSON per certificate, as 'cert show' does")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		requests, err := o.requests(cmd)
		if err != nil {
			return err
		}
		dirOf := func(r auth.Request) string {
			return cmp.Or(o.out, o.Path(cli.OrElse(r.Node, ca.NodesDir, ca.ClientsDir), r.Subject))
		}
		for _, r := range requests {
			if err := o.catalog.check(r.Grant); err != nil {
				return err
			}
			if err := o.CheckTarget(dirOf(r), auth.Certificate, o.replace); err != nil {
				return err
			}
		}
		for _, r := range requests {
			r.Life = time.Duration(o.life)
			c, err := o.Issue(dirOf(r), r)
			if err == nil {
				err = printIssued(cmd.OutOrStdout(), o.json, c)
			}
			if err != nil {
				return err
			}
		}
		return nil
	}
	return cmd
}

var hostName = regexp.MustCompile(`^(\*\.)?[\w-]+(\.[\w-]+)*$`)

// requests validates the flags and returns one request for each holder.
func (o *issueFlags) requests(cmd *cobra.Command) (all []auth.Request, err error) {
	flag, servers, server := "--node", o.nodes, auth.Request{Node: true}
	if len(o.gateways) > 0 {
		flag, servers, server = "--gateway", o.gateways, auth.Request{Grant: auth.Grant{Ops: auth.GatewayOps}}
	}
	switch {
	case (len(servers) == 0) == (o.client == ""), len(o.nodes) > 0 && len(o.gateways) > 0:
		return nil, cli.Usagef("give either --node or --client or --gateway")
	case o.client != "":
		if err := meta.CheckName(o.client); err != nil { // it becomes a directory name
			return nil, cli.Usagef("--client: %w", err)
		}
		grant, err := o.GrantFlags.Parse(cmd)
		return []auth.Request{{Subject: o.client, Grant: grant}}, err
	case o.GrantFlags != cli.GrantFlags{}:
		return nil, cli.Usagef("--tenant, --prefix, --ops and --class are only for --client")
	}
	for _, n := range servers {
		name, host, hasHost := strings.Cut(n, "=")
		if err := meta.CheckName(name); err != nil {
			return nil, cli.Usagef("%s: %w", flag, err)
		}
		i := slices.IndexFunc(all, func(r auth.Request) bool { return r.Subject == name })
		if i < 0 {
			server.Subject = name
			i, all = len(all), append(all, server)
		}
		if hasHost || !server.Node {
			if net.ParseIP(host) == nil && !hostName.MatchString(host) {
				return nil, cli.Usagef("%s %s: %q is not a host name or an IP address without a port", flag, name, host)
			}
			all[i].Hosts = append(all[i].Hosts, host)
		}
	}
	if o.out != "" && len(all) > 1 {
		return nil, cli.Usagef("--out is the directory of one holder, but there are %d nodes", len(all))
	}
	return all, nil
}

func certRenew() *cobra.Command {
	var a ca.Authority
	var life cli.LongDuration
	var all, asJSON bool
	var cluster cli.Connection
	cmd := &cobra.Command{
		Use:   "renew [DIR ...]",
		Short: "Renew the certificates in credentials directories",
		Long: `Give each directory a new key, a new certificate, and the current CA bundle. The name, the
rights and the hosts stay the same. The old certificate must come from this CA, but it may
have expired. Running programs switch to the new certificate without a restart.

The old certificate stays valid until it expires or is revoked. The command refuses a
revoked certificate, and --all leaves those out.

` + revokedHelp,
		Example: `  btrlog cert renew btrlog-ca/nodes/n1
  btrlog cert renew --all --life 90d`,
	}
	caFlag(cmd, &a)
	cli.Configurable(cmd.Flags(), "")
	cluster.Flags(cmd)
	cmd.Flags().BoolVar(&all, "all", false, "renew all certificates inside the CA directory")
	cmd.Flags().Var(&life, "life", "time until the new certificate expires (default: the life of the old one)")
	cli.JSONFlag(cmd, &asJSON, "one line of JSON per certificate, as 'cert show' does")
	cmd.RunE = func(cmd *cobra.Command, dirs []string) error {
		if len(dirs) == 0 && !all {
			return cli.Usagef("name a credentials directory, or give --all")
		}
		if _, err := a.Trust(); err != nil {
			return err
		}
		policy, unread := clusterPolicy(cmd, &cluster, &a)
		if unread != nil && !errors.Is(unread, errUnread) {
			return unread
		}
		if all {
			inside, err := a.Holders()
			if err != nil {
				return err
			}
			dirs = append(dirs, slices.DeleteFunc(inside, func(d string) bool {
				if c, _, err := ca.ReadCertificate(d); err == nil && a.Revoked(c, policy) {
					_, _ = fmt.Fprintln(cmd.ErrOrStderr(), c.LeftOutLine())
					return true
				}
				return !cli.Exists(d, auth.CertFile)
			})...)
		}
		var errs []error // one bad directory must not let the other certificates expire
		for _, dir := range dirs {
			if err := checkRenewal(&a, dir, policy, unread); err != nil {
				errs = append(errs, err)
				continue
			}
			c, err := a.Renew(dir, time.Duration(life))
			if err == nil {
				err = printIssued(cmd.OutOrStdout(), asJSON, c)
			}
			errs = append(errs, err)
		}
		return errors.Join(errs...)
	}
	return cmd
}

// printIssued prints one line for each new credential.
func printIssued(w io.Writer, asJSON bool, all ...*ca.Credential) (err error) {
	for _, c := range all {
		if asJSON {
			err = cli.PrintJSON(w, c)
		} else {
			_, err = fmt.Fprintln(w, c.IssuedLine())
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// caFlag defines --ca, and --context, which can supply it. The caller makes them settings.
func caFlag(cmd *cobra.Command, a *ca.Authority) {
	cli.ContextFlag(cmd.Flags())
	cmd.Flags().StringVar(&a.Dir, "ca", "./btrlog-ca",
		"the CA `directory`, which holds the cluster's signing keys (environment: "+cli.Variable("ca")+")")
}
