package accesscmd

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/cli"
	"github.com/btrlog/btrlog/internal/cli/ca"
	"github.com/btrlog/btrlog/internal/cli/discover"
)

// TokenCommand returns the command 'btrlog token'.
func TokenCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "token",
		Short: "Issue, inspect and revoke tokens",
		Long: `Issue, inspect and revoke tokens. A token is a short-lived, signed statement of a client's
rights (a JWT). Whoever has the token has those rights. To keep it secret, commands accept
a token only in a file or on standard input. Only 'revoke' connects to the cluster.

A client with a token also needs the cluster's ca.crt, to recognize the nodes.`,
	}
	cli.Group(cmd)
	cmd.AddCommand(tokenIssue(), tokenInspect(), tokenRotate(), revokeCommand(auth.Token))
	return cmd
}

// tokenSettings defines the settings of the commands that sign or verify tokens.
func tokenSettings(cmd *cobra.Command, a *ca.Authority, audience *string) {
	caFlag(cmd, a)
	cmd.Flags().StringVar(audience, "audience", auth.DefaultAudience,
		"`name` of the cluster in tokens; must equal the nodes' --token-audience")
	cli.Configurable(cmd.Flags(), "token", "ca")
}

const tokenIssueLong = `Issue a token to the client called NAME. Audit logs show that name. The command prints the
token. With --out, it writes a credentials directory instead. To renew the token, repeat
the command before the token expires. Running programs reload the token.

The command needs only token.key and ca.crt from the CA directory.

` + cli.GrantHelp

type tokenFlags struct {
	ca.Authority
	cli.GrantFlags
	catalog       catalogGuard
	audience, out string
	life          cli.LongDuration
	replace, json bool
}

func tokenIssue() *cobra.Command {
	o := tokenFlags{life: cli.LongDuration(auth.DefaultTokenLife)}
	cmd := &cobra.Command{
		Use:   "issue NAME",
		Short: "Issue a token to a client",
		Long:  tokenIssueLong,
		Example: `  btrlog token issue billing --tenant acme --out ./billing
  btrlog log create acme.orders --credentials ./billing
  (umask 077; btrlog token issue report --tenant acme --ops read --life 1h > report.token)`,
		Args: cli.OneArg("the client's name"), ValidArgsFunction: cobra.NoFileCompletions,
	}
	tokenSettings(cmd, &o.Authority, &o.audience)
	o.GrantFlags.Define(cmd)
	o.catalog.define(cmd)
	f := cmd.Flags()
	f.StringVar(&o.out, "out", "", "credentials `directory` to write, instead of printing the token")
	f.Var(&o.life, "life", "time until the token expires; at most the nodes' --token-max-life")
	f.BoolVar(&o.replace, "replace", false, "write to --out even if it trusts a different CA")
	cli.JSONFlag(cmd, &o.json, "one JSON object, as 'token inspect' does; without --out, it includes the token")
	cmd.RunE = func(cmd *cobra.Command, args []string) error { return o.run(cmd, args[0]) }
	return cmd
}

func (o *tokenFlags) run(cmd *cobra.Command, subject string) error {
	grant, err := o.GrantFlags.Parse(cmd)
	if err != nil {
		return err
	}
	if err := o.catalog.check(grant); err != nil {
		return err
	}
	if cmd.Flags().Changed("out") && o.out == "" { // printing instead could leak the token into a job's log
		return cli.Usagef("--out is empty; name a directory, or omit the flag to print the token")
	}
	text, err := o.Read(ca.TokenKeyFile)
	if err != nil {
		return err
	}
	key, err := auth.ParseTokenKey(text)
	if err != nil {
		return fmt.Errorf("%s: %w", o.Path(ca.TokenKeyFile), err)
	}
	token, err := auth.SignToken(key, subject, o.audience, grant, time.Now(), time.Duration(o.life))
	if err != nil {
		return cli.AsUsage(err)
	}
	c, err := ca.DescribeToken(token)
	if err != nil {
		return err
	}
	if time.Duration(o.life) > auth.DefaultTokenLife {
		fmt.Fprintf(cmd.ErrOrStderr(), "btrlog: warning: nodes refuse this token unless their --token-max-life is "+
			"at least %v; a certificate has no such limit\n", &o.life)
	}
	out := cmd.OutOrStdout()
	switch {
	case o.out != "":
		if err := o.write(token, subject); err != nil {
			return err
		}
		c.Path = filepath.Join(o.out, auth.TokenFile)
		return printIssued(out, o.json, c)
	case o.json:
		return cli.PrintJSON(out, struct {
			*ca.Credential
			Token string `json:"token"`
		}{c, token})
	}
	_, err = fmt.Fprintln(out, token)
	return err
}

func (o *tokenFlags) write(token, subject string) error {
	bundle, err := o.Read(auth.CAFile)
	if err != nil {
		return err
	}
	if err := o.CheckTarget(o.out, auth.Token, o.replace); err != nil {
		return err
	}
	if err := ca.NoteReplaced(o.out, auth.Token, subject); err != nil {
		return err
	}
	return ca.WriteFiles(o.out, ca.File{Name: auth.CAFile, Content: bundle},
		ca.Secret(auth.TokenFile, []byte(token+"\n")))
}

func tokenInspect() *cobra.Command {
	var a ca.Authority
	var want auth.TokenRules
	var asJSON bool
	maxLife := cli.LongDuration(auth.DefaultTokenLife)
	cmd := &cobra.Command{
		Use:   "inspect PATH",
		Short: "Show a token's holder, rights, id and expiry",
		Long: `Show a token's holder, rights, id and expiry, and whether it verifies. PATH is a file,
a credentials directory, or - for standard input.

The token is verified with the public keys in --ca. You can also give --ca a node's
credentials directory, which may trust other issuers too. Without keys, the command shows
only what the token claims. It exits with code 1 if the token does not verify. It does not
connect to the cluster, so it cannot see revocations; use 'btrlog token revoke --list' for
those.`,
		Example: `  btrlog token inspect ./billing
  btrlog token inspect --ca /etc/btrlog/node --json - < report.token | jq -r .id`,
		Args: cli.OneArg("the token's file"),
	}
	tokenSettings(cmd, &a, &want.Audience)
	cmd.Flags().Var(&maxLife, "max-life", "the nodes' --token-max-life")
	cli.JSONFlag(cmd, &asJSON, "one JSON object")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		c, token, err := ca.ReadToken(args[0], cmd.InOrStdin())
		if err != nil {
			return err
		}
		if cli.Exists(a.Dir, auth.TokenKeysFile) || cli.Exists(a.Dir, auth.IssuersFile) {
			trust, err := a.Trust()
			if err != nil {
				return err
			}
			want.MaxLife = time.Duration(maxLife)
			id, err := verifyToken(cmd.Context(), trust, token, want)
			if c.SetVerified(err); id != nil {
				c.Grant = &id.Grant // for another issuer, the node's rules supply it
			}
		} else {
			c.Problem = fmt.Sprintf("there is no %s in %s to check it with; give --ca", auth.TokenKeysFile, a.Dir)
		}
		return printCredentials(cmd.OutOrStdout(), asJSON, []*ca.Credential{c})
	}
	return cmd
}

// verifyToken checks a token as a node would, so it fetches the issuer's keys if the node does.
func verifyToken(ctx context.Context, m *auth.Material, token string, want auth.TokenRules) (*auth.Identity, error) {
	t, err := auth.ParseToken(token)
	if err != nil {
		return nil, err
	}
	if i := slices.IndexFunc(m.Discovery, func(d auth.Discovery) bool { return d.Issuer == t.Claims.Issuer }); i >= 0 {
		ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
		defer cancel()
		set, err := discover.Keys(ctx, m.Discovery[i])
		if err == nil {
			m, err = m.WithKeys(t.Claims.Issuer, set)
		}
		if err != nil {
			return nil, fmt.Errorf("cannot fetch the issuer's keys: %w", err)
		}
	}
	return m.VerifyToken(token, want, time.Now())
}
