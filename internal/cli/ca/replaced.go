package ca

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/base/input"
)

// replacedFile lists the unexpired credentials that a directory has held before its present one. A
// renewal does not end them, and a thief has one of those.
const replacedFile = "replaced.json"

// Replaced returns the credentials of a kind that a directory has held, and that have not expired.
// It returns none for the path of a file.
func Replaced(dir string, kind auth.Kind) (earlier []*Credential, _ error) {
	path := filepath.Join(dir, replacedFile)
	text, err := input.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR) {
		return nil, nil
	}
	if err == nil {
		err = json.Unmarshal(text, &earlier)
	}
	if err != nil {
		return nil, fmt.Errorf("the list of earlier credentials in %s: %w", path, err)
	}
	return slices.DeleteFunc(earlier, func(c *Credential) bool {
		return c == nil || c.Kind != kind || time.Since(c.Expires) > auth.PruneAfter
	}), nil
}

// NoteReplaced adds the credential in a directory to its list, before the subject gets another. The
// list of another subject is dropped, so that no revocation hits a bystander.
func NoteReplaced(dir string, kind auth.Kind, subject string) error {
	var old *Credential
	var unreadable error
	if kind == auth.Token {
		old, _, unreadable = ReadToken(dir, nil)
	} else {
		old, _, unreadable = ReadCertificate(dir)
	}
	earlier, err := Replaced(dir, kind)
	if err != nil {
		return err
	}
	if unreadable == nil { // otherwise the directory is new, or has nothing that could be revoked
		earlier = append(earlier, &Credential{Kind: kind, Subject: old.Subject, ID: old.ID, Expires: old.Expires})
	}
	if len(earlier) == 0 {
		return nil
	}
	text, err := json.Marshal(slices.DeleteFunc(earlier, func(c *Credential) bool { return c.Subject != subject }))
	if err != nil {
		return err
	}
	return WriteFiles(dir, File{Name: replacedFile, Content: text})
}
