//go:build !nostreams

package streamcmd

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"
	"golang.org/x/mod/sumdb/note"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/streams/export"
	"github.com/btrlog/btrlog/integrations/streams/proof"
	"github.com/btrlog/btrlog/internal/base/input"
	"github.com/btrlog/btrlog/internal/cli"
)

func proofCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "proof",
		Short: "Sign logs, and prove that they are unchanged",
		Long: `Sign checkpoints of a log. With the public key and a checkpoint, anyone can then check a
record or the whole log. Whoever can write to the object store cannot hide a change.`,
	}
	cli.Group(cmd)
	c := new(cli.Connection)
	c.Flags(cmd)
	cmd.AddCommand(proofKey(), proofSign(c), proofRecord(c), proofVerify(c))
	return cmd
}

// readText reads the file of a flag, and undoes what editors and mail programs do to text.
func readText(flag, path string) (string, error) {
	if path == "" {
		return "", cli.Usagef("--%s is missing", flag)
	}
	read := cli.OrElse(flag == "record", os.ReadFile, input.ReadRaw) // only a record can be large
	text, err := read(path)
	if err == nil {
		text, err = input.Text(text)
	}
	if err == nil {
		err = input.NoZeros(text)
	}
	if err != nil {
		return "", fmt.Errorf("--%s: %w", flag, err)
	}
	content := input.Trim(string(text))
	if content == "" && flag != "old-key" {
		return "", fmt.Errorf("--%s: %s is empty", flag, path)
	}
	return content, nil
}

// readPublicKeys never quotes the file, which may hold a secret key.
func readPublicKeys(flag, path string) ([]string, error) {
	text, err := readText(flag, path)
	if err != nil {
		return nil, err
	}
	keys := strings.Fields(text)
	for _, key := range keys {
		if _, err := proof.PublicKey(key); err == nil {
			return nil, fmt.Errorf("--%s: %s has a secret key; name the file that ends in .pub", flag, path)
		}
		if _, err := note.NewVerifier(key); err != nil {
			return nil, fmt.Errorf("--%s: %s must have only public keys from 'btrlog proof key', "+
				"in the form NAME+ID+KEY", flag, path)
		}
	}
	return keys, nil
}

// readCheckpoint returns a checkpoint's text, and what it claims. It does not check the signature.
func readCheckpoint(flag, path string) ([]byte, proof.Checkpoint, error) {
	text, err := readText(flag, path)
	if err != nil {
		return nil, proof.Checkpoint{}, err
	}
	// Spaces at the end of a line are never signed, but terminals and mail programs add them.
	var signed []byte
	for line := range strings.Lines(text) {
		signed = append(signed, strings.TrimRight(line, " \t\n")+"\n"...)
	}
	claimed, err := proof.Parse(signed)
	if err != nil {
		return nil, claimed, fmt.Errorf("--%s: %s is no checkpoint from 'btrlog proof sign', or it is damaged",
			flag, path)
	}
	return signed, claimed, nil
}

func createFile(path string, mode fs.FileMode, content string) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, mode)
	if err != nil {
		return err
	}
	_, err = f.WriteString(content)
	if err = errors.Join(err, f.Sync(), f.Close()); err != nil {
		return errors.Join(err, os.Remove(path))
	}
	return nil
}

func proofKey() *cobra.Command {
	var name string
	cmd := &cobra.Command{
		Use:     "key FILE",
		Short:   "Create a key for signing",
		Long:    "Write a secret key to FILE, and its public key to FILE.pub. No file is replaced.",
		Example: "  btrlog proof key audit.key",
		Args:    cli.OneArg("the key's file"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if cli.LooksLikeSubcommand(cmd, 0, "generate", "rotate") {
				return cli.NoSuchSubcommand(cmd, args[0], "file")
			}
			secret, public, err := note.GenerateKey(rand.Reader, name)
			if _, invalid := proof.PublicKey(secret); err != nil || invalid != nil {
				return cli.Usagef("--signer must be a word without '+'")
			}
			if err := createFile(args[0], 0o600, secret+"\n"); err != nil {
				return err
			}
			if err := createFile(args[0]+".pub", 0o644, public+"\n"); err != nil {
				return errors.Join(err, os.Remove(args[0]))
			}
			_, err = fmt.Fprintf(cmd.OutOrStdout(), "keep %s secret; %[1]s.pub has the public key\n", args[0])
			return err
		},
	}
	cmd.Flags().StringVar(&name, "signer", "btrlog", "`name` that appears in signatures")
	cli.RefuseZero(cmd.Flags(), "signer")
	return cmd
}

func proofSign(c *cli.Connection) *cobra.Command {
	var r running
	var keyFile, oldFile, keep string
	var gap uint64
	cmd := &cobra.Command{
		Use:   "sign LOG...",
		Short: "Extend the trees of logs, and sign checkpoints",
		Long: `Add a log's new records to its Merkle tree in the cluster's object store, and sign a
checkpoint after each batch. An encrypted log is signed as it is stored, without its keys.

The last checkpoint is also saved as LOG.checkpoint in the directory --keep. Give copies to
those who verify. The command refuses a store that has fallen behind that file.

To change the key, name the old public key once, with --old-key.

Behind records that an operator has given up, the command begins a new tree, and saves the
old tree's checkpoint as LOG.checkpoint.FIRST-LAST. If records are trimmed or missing before
they are signed, the command stops, and does that only with --restart-at-gap.`,
		Example: "  btrlog proof sign --key audit.key --keep checkpoints --follow --hold proof orders",
		Args:    atLeast(1, "a log"), ValidArgsFunction: c.CompleteName,
	}
	r.flags(cmd)
	cmd.Flags().StringVar(&keyFile, "key", "", "`file` with the secret key")
	cmd.Flags().StringVar(&oldFile, "old-key", "", "`file` with the public keys that have signed before")
	cmd.Flags().StringVar(&keep, "keep", ".", "`directory` for the last checkpoints")
	cmd.Flags().Uint64Var(&gap, "restart-at-gap", 0, "begin a new tree behind the gap that starts at this `LSN`")
	cli.RefuseZero(cmd.Flags(), "key", "keep")
	cli.AllowZero(cmd.Flags(), "old-key", "restart-at-gap") // none
	cmd.RunE = c.With(func(_ context.Context, cmd *cobra.Command, client *btrlog.Client, logs []string) error {
		key, err := readText("key", keyFile)
		if err != nil {
			return err
		}
		if _, err := proof.PublicKey(key); err != nil {
			return fmt.Errorf("--key: %s is no secret key from 'btrlog proof key'", keyFile)
		}
		var old []string
		if oldFile != "" {
			old, err = readPublicKeys("old-key", oldFile)
		}
		if err != nil {
			return err
		}
		r.Stored = true
		err = r.run(cmd, client, logs, func(log string) (export.Sink, error) {
			s := &proof.Signer{Client: client, Key: key, OldKeys: old, RestartAtGap: btrlog.LSN(gap), CrossGaps: true}
			return s, keepIn(s, filepath.Join(keep, filepath.Base(log)+".checkpoint"))
		})
		if errors.Is(err, proof.ErrMismatch) {
			return cli.Hint(err, "after a change of keys, add --old-key; otherwise find out who has changed the store")
		}
		return err
	})
	return cmd
}

// keepIn makes a signer keep its checkpoint in a file, and that of each ended tree beside it.
func keepIn(s *proof.Signer, path string) error {
	var last []byte
	s.Keep = func(signed []byte) error {
		next, err := proof.Parse(signed)
		if old, none := proof.Parse(last); err == nil && none == nil && old.First != next.First {
			err = replaceFile(fmt.Sprintf("%s.%d-%d", path, old.First, old.Last), path, last)
		}
		if err != nil {
			return err
		}
		last = signed
		return replaceFile(path, path, signed)
	}
	kept, _, err := readCheckpoint("keep", path)
	if errors.Is(err, fs.ErrNotExist) {
		return os.MkdirAll(filepath.Dir(path), 0o777)
	}
	last = kept
	s.Kept = last
	return err
}
