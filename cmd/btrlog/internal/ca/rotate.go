package main

import (
	"bytes"
	"crypto/ed25519"
	"crypto/x509"
	"encoding/base64"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/base/input"
	"github.com/btrlog/btrlog/lst/vfs"
)

// The CA and the token key rotate in the same three steps. The key files record the progress:
//
//	          add                      switch                  drop
//	ca.key ───────► ca.key, ca.next.key ──────► ca.old.key, ca.key ──────► ca.key
//
// Each step can be repeated, and a repeat completes an interrupted step.

const (
	stepAdd    = "add"
	stepSwitch = "switch"
	stepDrop   = "drop"
)

const rotateSteps = `Each step updates every credentials directory inside the CA directory. It also updates any
other credentials directories that you name.

You can repeat a step, for example with more directories. The command cannot see
other hosts. Copy the updated files to those hosts before you take the next step, or their
holders will be refused.`

func certRotate() *cobra.Command {
	life := longDuration(defaultCALife)
	cmd := rotateCommand(&rotation{
		command: "cert", noun: "CA", bundleFile: auth.CAFile, keyFile: caKeyFile,
		generate: func() (public, private []byte, err error) { return newCA(time.Duration(life)) },
		matches: func(public *pem.Block, private []byte) bool {
			_, err := auth.LoadAuthority(pem.EncodeToMemory(public), private)
			return err == nil
		},
		signed: func(public *pem.Block, dir string) *credential {
			ca, errCA := x509.ParseCertificate(public.Bytes)
			c, chain, err := readCertificate(dir)
			if errCA != nil || err != nil || chain[0].CheckSignatureFrom(ca) != nil {
				return nil
			}
			return c
		},
		renews: true,
		next: map[string]string{
			stepAdd:    "copy ca.crt to every node and client, including clients with tokens",
			stepSwitch: "copy the new certificates to their holders, and renew all others with 'btrlog cert renew'",
			stepDrop:   "copy ca.crt to every node and client; they trust the old CA until then",
		},
	})
	cmd.Short = "Replace the CA without an interruption"
	cmd.Long = `Replace the CA in three steps, while the cluster keeps running:
  add     Create a new CA, and trust both. Copy ca.crt to every node and client.
  switch  Issue with the new CA, and renew the certificates. Copy them to their holders.
  drop    Stop trusting the old CA, and delete its key. Copy ca.crt everywhere again.

` + rotateSteps + `

The second step also renews revoked certificates, which restores their holders' access. To
prevent that, first delete those holders' directories. The last step fails if a directory
still needs the old CA.`
	cmd.Example = `  btrlog cert rotate add
  btrlog cert rotate switch /etc/btrlog/node    # also renews this directory
  btrlog cert rotate drop`
	cmd.Flags().Var(&life, "life", "time until the new CA expires; used only by the add step")
	return cmd
}

func tokenRotate() *cobra.Command {
	cmd := rotateCommand(&rotation{
		command: "token", noun: "token key", bundleFile: auth.TokenKeysFile, keyFile: tokenKeyFile,
		generate: auth.NewTokenKey,
		matches: func(public *pem.Block, private []byte) bool {
			key, err := auth.ParseTokenKey(private)
			return err == nil && tokenPublicKey(public).Equal(key.Public())
		},
		signed: func(public *pem.Block, dir string) *credential {
			c, token, err := readToken(dir, nil)
			if err != nil {
				return nil
			}
			dot := strings.LastIndexByte(token, '.')
			signature, _ := base64.RawURLEncoding.DecodeString(token[dot+1:]) // readToken has checked it
			if !ed25519.Verify(tokenPublicKey(public), []byte(token[:dot]), signature) {
				return nil
			}
			return c
		},
		next: map[string]string{
			stepAdd:    "copy token.pub to every node",
			stepSwitch: "issue new tokens, or wait until the old ones have expired",
			stepDrop:   "copy token.pub to every node; they accept the old tokens until then",
		},
	})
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

// tokenPublicKey returns nil unless the block holds an Ed25519 key.
func tokenPublicKey(b *pem.Block) ed25519.PublicKey {
	parsed, _ := x509.ParsePKIXPublicKey(b.Bytes) // a failure has no key
	key, _ := parsed.(ed25519.PublicKey)
	return key
}

// rotation replaces one signing key of a CA directory.
type rotation struct {
	authority
	command, noun       string
	bundleFile, keyFile string
	generate            func() (public, private []byte, err error)
	// matches reports whether an entry of the bundle belongs to a private key.
	matches func(public *pem.Block, private []byte) bool
	// signed returns the credential in dir if the bundle's entry signed it, and nil otherwise.
	signed func(public *pem.Block, dir string) *credential
	renews bool              // the switch renews the credentials
	next   map[string]string // what the user must do after each step

	force  bool
	bundle []*pem.Block
	dirs   []string
	result rotated
}

// rotated is what a step prints.
type rotated struct {
	Step    string        `json:"step"`
	Updated []string      `json:"updated"` // the directories that have the current bundle
	Renewed []*credential `json:"renewed"`
	Next    string        `json:"next"`
}

func rotateCommand(r *rotation) *cobra.Command {
	var asJSON bool
	steps := []string{stepAdd, stepSwitch, stepDrop}
	cmd := &cobra.Command{
		Use: "rotate add|switch|drop [DIR ...]", ValidArgs: steps,
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) == 0 || !slices.Contains(steps, input.Word(args[0])) {
				return usagef("the first argument must be the step: add, switch or drop")
			}
			return nil
		},
	}
	r.flag(cmd)
	configurable(cmd.Flags(), "")
	cmd.Flags().BoolVar(&r.force, "force", false, "drop the old "+r.noun+" even if a directory still needs it")
	jsonFlag(cmd, &asJSON, "the changes and the next step as one JSON object")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		step := input.Word(args[0])
		if err := r.run(step, args[1:]); err != nil {
			return err
		}
		r.result.Step, r.result.Next = step, r.next[step]
		if i := slices.Index(steps, step) + 1; i < len(steps) {
			r.result.Next += fmt.Sprintf("; then run 'btrlog %s rotate %s%s'", r.command, steps[i], r.argument(cmd))
		}
		if asJSON {
			return printJSON(cmd.OutOrStdout(), r.result)
		}
		return r.print(cmd.OutOrStdout())
	}
	return cmd
}

func (r *rotation) nextFile() string { return strings.TrimSuffix(r.keyFile, "key") + "next.key" }
func (r *rotation) oldFile() string  { return strings.TrimSuffix(r.keyFile, "key") + "old.key" }

func (r *rotation) run(step string, named []string) error {
	for _, dir := range named {
		if err := r.checkHolder(dir); err != nil {
			return fmt.Errorf("%w; nothing was changed", err)
		}
	}
	if _, err := r.trust(); err != nil { // never rewrite a bundle that is damaged
		return err
	}
	lock, err := r.lock()
	if err != nil {
		return err
	}
	defer lock.Close()
	text, err := r.read(r.bundleFile)
	if err != nil {
		return err
	}
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		r.bundle = append(r.bundle, block)
	}
	if r.dirs, err = r.holders(); err != nil {
		return err
	}
	r.dirs = append(r.dirs, named...)
	r.result = rotated{Updated: []string{}, Renewed: []*credential{}}
	next, errNext := r.entryOf(r.nextFile())
	old, errOld := r.entryOf(r.oldFile())
	if err := errors.Join(errNext, errOld); err != nil {
		return err
	}
	outOfOrder := func(state, first string) error {
		return &hinted{fmt.Errorf("%s; nothing was changed", state),
			fmt.Sprintf("run 'btrlog %s rotate %s' first", r.command, first)}
	}
	switch {
	case step == stepAdd && next == nil && old != nil:
		return outOfOrder("the last rotation is not finished", stepDrop)
	case step == stepAdd:
		return r.add(next)
	case step == stepSwitch && next == nil && old == nil:
		return outOfOrder("there is no new "+r.noun, stepAdd)
	case step == stepSwitch:
		return r.change(next)
	case next != nil:
		return outOfOrder("the old "+r.noun+" still signs", stepSwitch)
	}
	return r.drop(old)
}

// entryOf returns the bundle's entry for a key file. It returns nil if the file or the entry does
// not exist.
func (r *rotation) entryOf(keyFile string) (*pem.Block, error) {
	key, err := auth.ReadFile(r.path(keyFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if i := slices.IndexFunc(r.bundle, func(b *pem.Block) bool { return r.matches(b, key) }); i >= 0 {
		return r.bundle[i], nil
	}
	return nil, err
}

func (r *rotation) add(next *pem.Block) error {
	if next == nil {
		public, private, err := r.generate()
		if err != nil {
			return err
		}
		// Make the key durable first. Otherwise a crash could leave an entry that no step removes.
		if err := writeFiles(r.dir, secret(r.nextFile(), private)); err != nil {
			return err
		}
		next, _ = pem.Decode(public)
		r.bundle = append(r.bundle, next)
	}
	return r.publish()
}

// change makes the new key the signing key. If next is nil, an earlier run has done that.
func (r *rotation) change(next *pem.Block) error {
	if err := r.publish(); err != nil {
		return err
	}
	if next != nil {
		key, err := r.read(r.keyFile)
		if err != nil {
			return err
		}
		// Make the copy durable first. Otherwise a crash could lose the old key, and the drop step
		// could not find its entry.
		if err := writeFiles(r.dir, secret(r.oldFile(), key)); err != nil {
			return err
		}
		if err := errors.Join(os.Rename(r.path(r.nextFile()), r.path(r.keyFile)), vfs.OS.SyncDir(r.dir)); err != nil {
			return err
		}
	}
	old, err := r.entryOf(r.oldFile())
	if !r.renews || old == nil {
		return err
	}
	for _, dir := range r.dirs {
		if r.signed(old, dir) != nil {
			c, err := r.renew(dir, 0)
			if err != nil {
				return &hinted{err, "the new CA already signs; fix this, then repeat the step"}
			}
			r.result.Renewed = append(r.result.Renewed, c)
		}
	}
	return nil
}

// drop removes the old key. If old is nil, an earlier run has removed it from the bundle.
func (r *rotation) drop(old *pem.Block) error {
	if old != nil {
		if current, err := r.entryOf(r.keyFile); current == nil || current == old {
			return errors.Join(err, fmt.Errorf("%s is not a new key of %s; nothing was changed",
				r.path(r.keyFile), r.bundleFile))
		}
		for _, dir := range r.dirs {
			if c := r.signed(old, dir); c != nil && time.Now().Before(c.Expires) && !r.force {
				return &hinted{fmt.Errorf("%s still needs the old %s; nothing was changed", c.Path, r.noun),
					"renew it first, or give --force"}
			}
		}
		r.bundle = slices.DeleteFunc(r.bundle, func(b *pem.Block) bool { return b == old })
	}
	// Change the bundle first. Otherwise a crash could leave the old entry trusted for good.
	if err := r.publish(); err != nil {
		return err
	}
	if err := os.Remove(r.path(r.oldFile())); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// publish writes the bundle to the CA directory, and then to each directory that has a copy of it.
func (r *rotation) publish() error {
	var text bytes.Buffer
	for _, b := range r.bundle {
		text.Write(pem.EncodeToMemory(b))
	}
	bundle := credentialFile{name: r.bundleFile, content: text.Bytes()}
	if err := writeFiles(r.dir, bundle); err != nil {
		return err
	}
	for _, dir := range r.dirs {
		if exists(dir, r.bundleFile) {
			if err := writeFiles(dir, bundle); err != nil {
				return &hinted{err, "fix this, then repeat the step"}
			}
			r.result.Updated = append(r.result.Updated, dir)
		}
	}
	return nil
}

func (r *rotation) print(w io.Writer) error {
	var b strings.Builder
	fmt.Fprintf(&b, map[string]string{
		stepAdd:    "%[1]s has the old and the new %[2]s; the old one signs\n",
		stepSwitch: "%[1]s has the old and the new %[2]s; the new one signs\n",
		stepDrop:   "%[1]s no longer has an old %[2]s\n",
	}[r.result.Step], r.path(r.bundleFile), r.noun)
	for _, dir := range r.result.Updated {
		fmt.Fprintf(&b, "updated %s\n", fileIn(dir, r.bundleFile))
	}
	for _, c := range r.result.Renewed {
		fmt.Fprintln(&b, c.issuedLine())
	}
	_, err := fmt.Fprintf(w, "%s\nNext, %s.\n", &b, r.result.Next)
	return err
}
