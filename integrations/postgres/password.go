package postgres

import (
	"cmp"
	"crypto/hmac"
	"crypto/pbkdf2"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/btrlog/btrlog/internal/base/input"
)

// ensurePassword returns the password in a password file, and creates the file if it is missing.
// The entry matches every host, because the role moves with a failover or a restore.
func ensurePassword(path, role string) (string, error) {
	if _, err := os.Stat(path); path != "" && errors.Is(err, fs.ErrNotExist) {
		if err := createSecret(path, passwordEntry(role)+rand.Text()+"\n"); err != nil {
			return "", err
		}
	}
	return readPassword(path, role)
}

func passwordEntry(role string) string { return "*:*:*:" + role + ":" }

// checkPasswordFile returns the error that ensurePassword would, and creates nothing.
func checkPasswordFile(path, role string) error {
	if _, err := os.Stat(path); path == "" || !errors.Is(err, fs.ErrNotExist) {
		_, err := readPassword(path, role)
		return err
	}
	dir, _ := existingPart(absolute(path))
	if err := unix.Access(dir, unix.W_OK|unix.X_OK); err != nil {
		return fmt.Errorf("cannot create %s: %w", path, err)
	}
	return nil
}

func readPassword(path, role string) (string, error) {
	if path == "" {
		return "", errors.New("there is no place for the password file")
	}
	entry := passwordEntry(role)
	info, statErr := os.Stat(path)
	text, err := input.ReadFile(path)
	if err := cmp.Or(statErr, err); err != nil {
		return "", err
	}
	password, ok := strings.CutPrefix(strings.TrimSpace(string(text)), entry)
	if !ok || !plainNamePattern.MatchString(password) || info.Mode().Perm()&0o077 != 0 {
		return "", fmt.Errorf("%s exists, but is not a private password file for this role alone", path)
	}
	return password, nil
}

// createSecret durably creates a file with mode 0600. It never replaces one.
func createSecret(path, content string) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	dir, err := os.Open(filepath.Dir(path))
	if err != nil {
		return err
	}
	defer dir.Close()
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	_, err = f.WriteString(content)
	if err := errors.Join(err, f.Sync(), f.Close(), dir.Sync()); err != nil {
		return errors.Join(err, os.Remove(path))
	}
	return nil
}

// scramVerifier hashes an ASCII password as RFC 5803 describes. The server never sees the password,
// so it cannot appear in the server's log.
func scramVerifier(password string) (string, error) {
	const iterations = 4096 // PostgreSQL's default
	salt := []byte(rand.Text())
	salted, err := pbkdf2.Key(sha256.New, password, salt, iterations, sha256.Size)
	if err != nil {
		return "", err
	}
	key := func(name string) []byte {
		mac := hmac.New(sha256.New, salted)
		mac.Write([]byte(name))
		return mac.Sum(nil)
	}
	stored, encode := sha256.Sum256(key("Client Key")), base64.StdEncoding.EncodeToString
	return fmt.Sprintf("SCRAM-SHA-256$%d:%s$%s:%s",
		iterations, encode(salt), encode(stored[:]), encode(key("Server Key"))), nil
}
