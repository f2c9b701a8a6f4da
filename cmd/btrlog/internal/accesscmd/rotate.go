package accesscmd

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog/internal/base/input"
	"github.com/btrlog/btrlog/internal/cli"
	"github.com/btrlog/btrlog/internal/cli/ca"
)

const rotateSteps = `Each step updates every credentials directory inside the CA directory. It also updates any
other credentials directories that you name.

You can repeat a step, for example with more directories. The command cannot see
other hosts. Copy the updated files to those hosts before you take the next step, or their
holders will be refused.`

func certRotate() *cobra.Command {
	life := cli.LongDuration(ca.DefaultCALife)
	r := ca.CertRotation((*time.Duration)(&life))
	cmd := rotateCommand(r)
	var cluster cli.Connection
	cluster.Flags(cmd)
	rotate := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		if input.Word(args[0]) != ca.StepAdd {
			r.Policy, err = clusterPolicy(cmd, &cluster, &r.Authority)
			switch unread := errors.Is(err, errUnread); {
			case unread && !r.Force && input.Word(args[0]) == ca.StepSwitch:
				return cli.Hint(fmt.Errorf("nothing was changed, because %w", err),
					"repeat this when the cluster answers, or add --force to go by the notes in the CA directory")
			case err != nil && !unread:
				return err
			}
		}
		return rotate(cmd, args)
	}
	cmd.Short = "Replace the CA without an interruption"
	cmd.Long = `Replace the CA in three steps, while the cluster keeps running:
  add     Create a new CA, and trust both. Copy ca.crt to every node and client.
  switch  Issue with the new CA, and renew the certificates. Copy them to their holders.
  drop    Stop trusting the old CA, and delete its key. Copy ca.crt everywhere again.

` + rotateSteps + `

The second step leaves out revoked certificates, and names them. The last step fails if
another directory still needs the old CA.

` + revokedHelp
	cmd.Example = `  btrlog cert rotate add
  btrlog cert rotate switch /etc/btrlog/node    # also renews this directory
  btrlog cert rotate drop`
	cmd.Flags().Var(&life, "life", "time until the new CA expires; used only by the add step")
	return cmd
}

func tokenRotate() *cobra.Command {
	cmd := rotateCommand(ca.TokenRotation())
	cmd.Short = "Replace the token key without an interruption"
	cmd.Long = `Replace the key that signs tokens in three steps, while the cluster keeps running:
  add     Create a new key, and trust both. Copy token.pub to every node.
  switch  Sign with the new key. Issue new tokens, or wait until the old ones expire.
  drop    Stop trusting the old key, and delete it. Copy token.pub to every node again.

` + rotateSteps + `

The last step invalidates all tokens that the old key signed. The step fails if one of the
directories still holds an unexpired token signed by that key.`
	cmd.Example = `  btrlog token rotate add
  btrlog token rotate switch
  btrlog token rotate drop    # a day later`
	return cmd
}

func rotateCommand(r *ca.Rotation) *cobra.Command {
	var asJSON bool
	steps := []string{ca.StepAdd, ca.StepSwitch, ca.StepDrop}
	cmd := &cobra.Command{
		Use: "rotate add|switch|drop [DIR ...]", ValidArgs: steps,
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) == 0 || !slices.Contains(steps, input.Word(args[0])) {
				return cli.Usagef("the first argument must be the step: add, switch or drop")
			}
			return nil
		},
	}
	caFlag(cmd, &r.Authority)
	cli.Configurable(cmd.Flags(), "")
	cmd.Flags().BoolVar(&r.Force, "force", false, "drop the old "+r.Noun+" even if a directory still needs it")
	cli.JSONFlag(cmd, &asJSON, "the changes and the next step as one JSON object")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		step := input.Word(args[0])
		if err := r.Run(step, args[1:]); err != nil {
			return err
		}
		r.Result.Step = step
		r.Result.Next = r.Next[step]
		if i := slices.Index(steps, step) + 1; i < len(steps) {
			r.Result.Next += fmt.Sprintf("; then run 'btrlog %s rotate %s%s'", r.Command, steps[i], caArgument(cmd,
				&r.Authority))
		}
		if asJSON {
			return cli.PrintJSON(cmd.OutOrStdout(), r.Result)
		}
		return r.Print(cmd.OutOrStdout())
	}
	return cmd
}
