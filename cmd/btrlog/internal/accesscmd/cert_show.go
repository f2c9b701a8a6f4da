package accesscmd

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/cli"
	"github.com/btrlog/btrlog/internal/cli/ca"
)

// printCredentials prints the details of each credential. It fails if one does not verify.
func printCredentials(w io.Writer, asJSON bool, all []*ca.Credential) (err error) {
	var invalid []string
	for i, c := range all {
		if c.Verified != nil && !*c.Verified {
			invalid = append(invalid, c.Path)
		}
		if asJSON {
			err = cli.PrintJSON(w, c)
		} else if _, err = io.WriteString(w, cli.OrElse(i > 0, "\n", "")); err == nil {
			err = c.Print(w)
		}
		if err != nil {
			return err
		}
	}
	if len(invalid) > 0 {
		return fmt.Errorf("not valid: %s", strings.Join(invalid, ", "))
	}
	return nil
}

func certShow() *cobra.Command {
	var a ca.Authority
	var asJSON bool
	cmd := &cobra.Command{
		Use:   "show [PATH ...]",
		Short: "Show a certificate's holder, rights, id and expiry",
		Long: `Show each certificate's holder, rights, id and expiry, and whether it verifies. PATH is
a credentials directory or a PEM file. For a directory, the output also lists the trusted
CAs. Without PATH, the command shows all certificates in the CA directory.

A certificate is verified against the ca.crt beside it, and must match the tls.key there.
If you give --ca, or no ca.crt is beside it, the certificate is verified against the CA
directory. The command exits with code 1 if a certificate does not verify. It does not
connect to the cluster, so it cannot see revocations; use 'btrlog cert revoke --list' for
those.`,
		Example: `  btrlog cert show /etc/btrlog/node
  btrlog cert show --json | jq -r '[.expires, .path] | @tsv' | sort`,
	}
	caFlag(cmd, &a)
	cli.Configurable(cmd.Flags(), "")
	cli.JSONFlag(cmd, &asJSON, "one line of JSON per certificate")
	cmd.RunE = func(cmd *cobra.Command, paths []string) (err error) {
		everything := len(paths) == 0
		if everything {
			if _, err := a.Trust(); err != nil {
				return err
			}
			if paths, err = a.Holders(); err != nil {
				return err
			}
			paths = slices.DeleteFunc(paths, func(dir string) bool { return !cli.Exists(dir, auth.CertFile) })
			paths = slices.Insert(paths, 0, a.Dir)
		}
		var all []*ca.Credential
		for _, path := range paths {
			isDir := cli.Exists(path, auth.CAFile)
			hasOwn := cli.Exists(path, auth.CertFile)
			if hasOwn || !isDir {
				c, chain, err := ca.ReadCertificate(path)
				isDir = isDir || errors.Is(err, ca.ErrIsCA)
				if err == nil {
					a.Verify(c, chain, cli.SourceOf(cmd, "ca").Rank == cli.FromFlag)
					all = append(all, c)
				} else if !errors.Is(err, ca.ErrIsCA) {
					return err
				}
			}
			if isDir && (!everything || !hasOwn) {
				cas, err := ca.ReadAuthorities(path)
				if err != nil {
					return err
				}
				all = append(all, cas...)
			}
		}
		return printCredentials(cmd.OutOrStdout(), asJSON, all)
	}
	return cmd
}
