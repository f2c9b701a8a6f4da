package logcmd

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"time"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog/internal/cli"
	"github.com/btrlog/btrlog/internal/client/encrypt"
)

const keyLong = `Create and rotate the key file for client-side encryption. These commands use no cluster.

Give the file to other commands with --key-file. They then create encrypted logs, and
encrypt each record before it leaves the process. Neither the nodes nor the object store
can read the records. Nodes never need the file. See docs/SECURITY.md.

Keep a copy of the file. If it is lost, nobody can read the logs.`

// KeyCommand returns the command 'btrlog key'.
func KeyCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "key",
		Short: "Create and rotate the keys that encrypt records",
		Long:  keyLong,
		Example: `  btrlog key new team.keys
  btrlog log create --key-file team.keys orders
  echo secret | btrlog log append --key-file team.keys orders`,
	}
	cli.Group(cmd)
	cmd.AddCommand(keyNew(), keyRotate(), keyShow())
	return cmd
}

func keyNew() *cobra.Command {
	return onKeyFile(&cobra.Command{
		Use:   "new FILE",
		Short: "Create a key file",
		Long: `Create a file with a new key ring that has one random key. Only you can read the file
(mode 0600). The command never replaces a file. One ring can serve any number of logs.`,
		Example: `  btrlog key new team.keys`,
	}, func(path string) (*encrypt.Keys, string, error) {
		keys, err := encrypt.CreateFile(path, time.Now())
		if errors.Is(err, fs.ErrExist) {
			err = cli.Hint(fmt.Errorf("file %s exists, and is not replaced", path),
				"'btrlog key rotate' adds a key to a key file")
		}
		return keys, "Keep a copy of the file. If it is lost, nobody can read the logs.", err
	})
}

func keyRotate() *cobra.Command {
	var prepare bool
	cmd := onKeyFile(&cobra.Command{
		Use:   "rotate FILE",
		Short: "Add a new key, and on the second call switch to it",
		Long: `Rotate the keys in two calls. The first adds the next key, which encrypts nothing yet. Copy
the file to your backup, and to every host that reads or writes the logs. The second call
makes that key the current one, and running programs notice within about a second. Then
copy the file again, so that the other writers switch too.

Rotate only one copy of the file, or each copy gets keys that the others lack. Existing
records keep their keys, so the old keys stay in the file.`,
		Example: `  btrlog key rotate team.keys    # adds the next key; now copy the file
  btrlog key rotate team.keys    # encrypts with that key`,
	}, func(path string) (*encrypt.Keys, string, error) {
		step := encrypt.RotateFile
		if prepare {
			step = encrypt.PrepareFile
		}
		keys, err := step(path, time.Now())
		if err == nil && keys.In(encrypt.Next) != nil {
			return keys, fmt.Sprintf("The next key is not in use yet. Copy %s to your backup, and to every host "+
				"that reads or writes the logs.\nThen run 'btrlog key rotate' on the file again.", path), nil
		}
		return keys, "The new key is in use. Copy the file again, so that all writers switch to it.", err
	})
	cmd.Flags().BoolVar(&prepare, "prepare", false, "take only the first step, even if it was taken before")
	return cmd
}

func keyShow() *cobra.Command {
	return onKeyFile(&cobra.Command{
		Use:     "show FILE",
		Short:   "Check a key file and list its keys, without their secrets",
		Example: `  btrlog key show team.keys`,
	}, func(path string) (*encrypt.Keys, string, error) {
		ring, err := encrypt.Load(path)
		if err != nil {
			return nil, "", err
		}
		return ring.Keys(), "", nil
	})
}

// onKeyFile completes a command that applies f to a key file, and then prints the keys and a note.
func onKeyFile(cmd *cobra.Command, f func(path string) (keys *encrypt.Keys, note string, err error)) *cobra.Command {
	var asJSON bool
	cli.JSONFlag(cmd, &asJSON, "the ring's id and its keys as one JSON object, without secrets")
	cmd.Args = cli.OneArg("the key file")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		keys, note, err := f(args[0])
		switch {
		case err != nil:
			return err
		case asJSON:
			return cli.PrintJSON(cmd.OutOrStdout(), describeKeys(keys, note))
		}
		return cli.Table(cmd.OutOrStdout(), func(w io.Writer) {
			fmt.Fprintf(w, "%s holds key ring %v\nKEY\tSTATE\tCREATED\n", args[0], keys.Ring)
			for _, k := range keys.All {
				fmt.Fprintf(w, "%v\t%s\t%s\n", k.ID, k.State, k.Created.Format(time.RFC3339))
			}
			if note != "" {
				fmt.Fprintln(w, note)
			}
		})
	}
	return cmd
}

type keyRingJSON struct {
	Ring string    `json:"key_ring"`
	Keys []keyJSON `json:"keys"`
	Step string    `json:"next_step,omitempty"`
}

type keyJSON struct {
	ID      string        `json:"id"`
	State   encrypt.State `json:"state"`
	Created time.Time     `json:"created"`
}

func describeKeys(keys *encrypt.Keys, step string) keyRingJSON {
	out := keyRingJSON{Ring: keys.Ring.String(), Step: step}
	for _, k := range keys.All {
		out.Keys = append(out.Keys, keyJSON{k.ID.String(), k.State, k.Created})
	}
	return out
}
