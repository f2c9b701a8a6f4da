package ca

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

	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/base/input"
	"github.com/btrlog/btrlog/internal/cli"
	"github.com/btrlog/btrlog/lst/vfs"
)

// The CA and the token key rotate in the same three steps. The key files record the progress:
//
//	          add                      switch                  drop
//	ca.key ───────► ca.key, ca.next.key ──────► ca.old.key, ca.key ──────► ca.key
//
// Each step can be repeated, and a repeat completes an interrupted step.

const (
	StepAdd    = "add"    // trust a new key
	StepSwitch = "switch" // sign with it
	StepDrop   = "drop"   // stop trusting the old key
)

// CertRotation returns the rotation of the CA. The step add reads the new CA's life.
func CertRotation(life *time.Duration) *Rotation {
	return &Rotation{
		Command: "cert", Noun: "CA", bundleFile: auth.CAFile, keyFile: cli.CAKeyFile,
		generate: func() (public, private []byte, err error) { return newCA(*life) },
		matches: func(public *pem.Block, private []byte) bool {
			_, err := auth.LoadAuthority(pem.EncodeToMemory(public), private)
			return err == nil
		},
		signed: func(public *pem.Block, dir string) *Credential {
			ca, errCA := x509.ParseCertificate(public.Bytes)
			c, chain, err := ReadCertificate(dir)
			if errCA != nil || err != nil || chain[0].CheckSignatureFrom(ca) != nil {
				return nil
			}
			return c
		},
		renews: true,
		Next: map[string]string{
			StepAdd:    "copy ca.crt to every node and client, including clients with tokens",
			StepSwitch: "copy the new certificates to their holders, and renew all others with 'btrlog cert renew'",
			StepDrop:   "copy ca.crt to every node and client; they trust the old CA until then",
		},
	}
}

// TokenRotation returns the rotation of the token key.
func TokenRotation() *Rotation {
	return &Rotation{
		Command: "token", Noun: "token key", bundleFile: auth.TokenKeysFile, keyFile: TokenKeyFile,
		generate: auth.NewTokenKey,
		matches: func(public *pem.Block, private []byte) bool {
			key, err := auth.ParseTokenKey(private)
			return err == nil && tokenPublicKey(public).Equal(key.Public())
		},
		signed: func(public *pem.Block, dir string) *Credential {
			c, token, err := ReadToken(dir, nil)
			if err != nil {
				return nil
			}
			dot := strings.LastIndexByte(token, '.')
			signature, _ := base64.RawURLEncoding.DecodeString(token[dot+1:]) // ReadToken has checked it
			if !ed25519.Verify(tokenPublicKey(public), []byte(token[:dot]), signature) {
				return nil
			}
			return c
		},
		Next: map[string]string{
			StepAdd:    "copy token.pub to every node",
			StepSwitch: "issue new tokens, or wait until the old ones have expired",
			StepDrop:   "copy token.pub to every node; they accept the old tokens until then",
		},
	}
}

// tokenPublicKey returns nil unless the block holds an Ed25519 key.
func tokenPublicKey(b *pem.Block) ed25519.PublicKey {
	parsed, _ := x509.ParsePKIXPublicKey(b.Bytes) // a failure has no key
	key, _ := parsed.(ed25519.PublicKey)
	return key
}

// Rotation replaces one signing key of a CA directory.
type Rotation struct {
	Authority
	Command, Noun       string
	bundleFile, keyFile string
	generate            func() (public, private []byte, err error)
	// matches reports whether an entry of the bundle belongs to a private key.
	matches func(public *pem.Block, private []byte) bool
	// signed returns the credential in dir if the bundle's entry signed it, and nil otherwise.
	signed func(public *pem.Block, dir string) *Credential
	renews bool              // the switch renews the credentials
	Next   map[string]string // what the user must do after each step

	Force  bool
	Policy *auth.Policy // the cluster's revocations, or nil
	bundle []*pem.Block
	dirs   []string
	Result rotated
}

// rotated is what a step prints.
type rotated struct {
	Step    string        `json:"step"`
	Updated []string      `json:"updated"` // the directories that have the current bundle
	Renewed []*Credential `json:"renewed"`
	LeftOut []*Credential `json:"left_out,omitempty"` // revoked, and so not renewed
	Next    string        `json:"next"`
}

func (r *Rotation) nextFile() string { return strings.TrimSuffix(r.keyFile, "key") + "next.key" }
func (r *Rotation) oldFile() string  { return strings.TrimSuffix(r.keyFile, "key") + "old.key" }

// Run takes one step, and also updates the named credentials directories.
func (r *Rotation) Run(step string, named []string) error {
	for _, dir := range named {
		if err := r.checkHolder(dir); err != nil {
			return fmt.Errorf("%w; nothing was changed", err)
		}
	}
	if _, err := r.Trust(); err != nil { // never rewrite a bundle that is damaged
		return err
	}
	lock, err := r.lock()
	if err != nil {
		return err
	}
	defer lock.Close()
	text, err := r.Read(r.bundleFile)
	if err != nil {
		return err
	}
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		r.bundle = append(r.bundle, block)
	}
	if r.dirs, err = r.Holders(); err != nil {
		return err
	}
	r.dirs = append(r.dirs, named...)
	r.Result = rotated{Updated: []string{}, Renewed: []*Credential{}}
	next, errNext := r.entryOf(r.nextFile())
	old, errOld := r.entryOf(r.oldFile())
	if err := errors.Join(errNext, errOld); err != nil {
		return err
	}
	outOfOrder := func(state, first string) error {
		return cli.Hint(fmt.Errorf("%s; nothing was changed", state),
			fmt.Sprintf("run 'btrlog %s rotate %s' first", r.Command, first))
	}
	switch {
	case step == StepAdd && next == nil && old != nil:
		return outOfOrder("the last rotation is not finished", StepDrop)
	case step == StepAdd:
		return r.add(next)
	case step == StepSwitch && next == nil && old == nil:
		return outOfOrder("there is no new "+r.Noun, StepAdd)
	case step == StepSwitch:
		return r.change(next)
	case next != nil:
		return outOfOrder("the old "+r.Noun+" still signs", StepSwitch)
	}
	return r.drop(old)
}

// entryOf returns the bundle's entry for a key file. It returns nil if the file or the entry does
// not exist.
func (r *Rotation) entryOf(keyFile string) (*pem.Block, error) {
	key, err := input.ReadCredentials(r.Path(keyFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if i := slices.IndexFunc(r.bundle, func(b *pem.Block) bool { return r.matches(b, key) }); i >= 0 {
		return r.bundle[i], nil
	}
	return nil, err
}

func (r *Rotation) add(next *pem.Block) error {
	if next == nil {
		public, private, err := r.generate()
		if err != nil {
			return err
		}
		// Make the key durable first. Otherwise a crash could leave an entry that no step removes.
		if err := WriteFiles(r.Dir, Secret(r.nextFile(), private)); err != nil {
			return err
		}
		next, _ = pem.Decode(public)
		r.bundle = append(r.bundle, next)
	}
	return r.publish()
}

// change makes the new key the signing key. If next is nil, an earlier run has done that.
func (r *Rotation) change(next *pem.Block) error {
	if err := r.publish(); err != nil {
		return err
	}
	if next != nil {
		key, err := r.Read(r.keyFile)
		if err != nil {
			return err
		}
		// Make the copy durable first. Otherwise a crash could lose the old key, and the drop step
		// could not find its entry.
		if err := WriteFiles(r.Dir, Secret(r.oldFile(), key)); err != nil {
			return err
		}
		if err := errors.Join(os.Rename(r.Path(r.nextFile()), r.Path(r.keyFile)), vfs.OS.SyncDir(r.Dir)); err != nil {
			return err
		}
	}
	old, err := r.entryOf(r.oldFile())
	if !r.renews || old == nil {
		return err
	}
	for _, dir := range r.dirs {
		if was := r.signed(old, dir); was != nil && r.Revoked(was, r.Policy) {
			r.Result.LeftOut = append(r.Result.LeftOut, was)
			if err := r.NoteRevoked(was.ID, true); err != nil { // the last step may not reach the cluster
				return cli.Hint(err, "the new CA already signs; fix this, then repeat the step")
			}
		} else if was != nil {
			c, err := r.Renew(dir, 0)
			if err != nil {
				return cli.Hint(err, "the new CA already signs; fix this, then repeat the step")
			}
			r.Result.Renewed = append(r.Result.Renewed, c)
		}
	}
	return nil
}

// drop removes the old key. If old is nil, an earlier run has removed it from the bundle.
func (r *Rotation) drop(old *pem.Block) error {
	if old != nil {
		if current, err := r.entryOf(r.keyFile); current == nil || current == old {
			return errors.Join(err, fmt.Errorf("%s is not a new key of %s; nothing was changed",
				r.Path(r.keyFile), r.bundleFile))
		}
		for _, dir := range r.dirs {
			c := r.signed(old, dir)
			if c != nil && time.Now().Before(c.Expires) && !r.Force && (!r.renews || !r.Revoked(c, r.Policy)) {
				return cli.Hint(fmt.Errorf("%s still needs the old %s; nothing was changed", c.Path, r.Noun),
					"renew it first, or give --force")
			}
		}
		r.bundle = slices.DeleteFunc(r.bundle, func(b *pem.Block) bool { return b == old })
	}
	// Change the bundle first. Otherwise a crash could leave the old entry trusted for good.
	if err := r.publish(); err != nil {
		return err
	}
	if err := os.Remove(r.Path(r.oldFile())); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// publish writes the bundle to the CA directory, and then to each directory that has a copy of it.
func (r *Rotation) publish() error {
	var text bytes.Buffer
	for _, b := range r.bundle {
		text.Write(pem.EncodeToMemory(b))
	}
	bundle := File{Name: r.bundleFile, Content: text.Bytes()}
	if err := WriteFiles(r.Dir, bundle); err != nil {
		return err
	}
	for _, dir := range r.dirs {
		if cli.Exists(dir, r.bundleFile) {
			if err := WriteFiles(dir, bundle); err != nil {
				return cli.Hint(err, "fix this, then repeat the step")
			}
			r.Result.Updated = append(r.Result.Updated, dir)
		}
	}
	return nil
}

// Print says what the step has changed, and what to do next.
func (r *Rotation) Print(w io.Writer) error {
	var b strings.Builder
	fmt.Fprintf(&b, map[string]string{
		StepAdd:    "%[1]s has the old and the new %[2]s; the old one signs\n",
		StepSwitch: "%[1]s has the old and the new %[2]s; the new one signs\n",
		StepDrop:   "%[1]s no longer has an old %[2]s\n",
	}[r.Result.Step], r.Path(r.bundleFile), r.Noun)
	for _, dir := range r.Result.Updated {
		fmt.Fprintf(&b, "updated %s\n", cli.FileIn(dir, r.bundleFile))
	}
	for _, c := range r.Result.Renewed {
		fmt.Fprintln(&b, c.IssuedLine())
	}
	for _, c := range r.Result.LeftOut {
		fmt.Fprintln(&b, c.LeftOutLine())
	}
	_, err := fmt.Fprintf(w, "%s\nNext, %s.\n", &b, r.Result.Next)
	return err
}
