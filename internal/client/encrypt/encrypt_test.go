package encrypt

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/btrlog/btrlog/internal/protocol"
)

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// The golden record is record 7 of log 0x1122334455667788, at position 9.
const (
	goldenLog, goldenLSN, goldenPosition = 0x1122334455667788, 7, 9
	goldenPlain                          = "golden record"
)

func golden(t testing.TB) (ring *Ring, keyFile, record []byte) {
	t.Helper()
	keyFile, err := os.ReadFile("testdata/keys-v1.golden")
	check(t, err)
	keys, err := ParseKeys(keyFile)
	check(t, err)
	text, err := os.ReadFile("testdata/record-v1.golden")
	check(t, err)
	record, err = hex.DecodeString(strings.Join(strings.Fields(string(text)), ""))
	check(t, err)
	return NewRing(keys), keyFile, record
}

// The golden files come from another implementation of docs/format/ENCRYPTION.md. Encryption is
// random, so they cannot be rewritten. Instead, a new record is decrypted as that page describes.
func TestGolden(t *testing.T) {
	ring, keyFile, record := golden(t)
	if text := ring.Keys().Text(); !bytes.Equal(text, keyFile) {
		t.Errorf("the key file is\n%s\nand was\n%s", text, keyFile)
	}
	plain, err := ring.Decrypter(Records(goldenLog)).Append(nil, goldenLSN, goldenPosition, record)
	if err != nil || string(plain) != goldenPlain {
		t.Errorf("the golden record is %q, %v", plain, err)
	}

	b := ring.Encrypter(Records(goldenLog)).Append(nil, goldenLSN, goldenPosition, []byte(goldenPlain))
	key := must(hkdf.Key(sha256.New, ring.Keys().current.secret[:], b[5:13], "btrlog record 1122334455667788", 32))
	covered := string(b[:13]) + "\x07\x00\x00\x00\x00\x00\x00\x00\x09\x00\x00\x00\x00\x00\x00\x00"
	plain, err = must(cipher.NewGCM(must(aes.NewCipher(key)))).Open(nil, b[13:25], b[25:], []byte(covered))
	if err != nil || string(plain) != goldenPlain || !bytes.Equal(b[:5], record[:5]) {
		t.Errorf("%x holds %q, %v", b, plain, err)
	}
}

func TestEveryChangeIsNoticed(t *testing.T) {
	ring, _, record := golden(t)
	d := ring.Decrypter(Records(goldenLog))
	for bit := range 8 * len(record) {
		bent := bytes.Clone(record)
		bent[bit/8] ^= 1 << (bit % 8)
		inKeyID := bit/8 >= 1 && bit/8 < saltAt
		if _, err := d.InPlace(goldenLSN, goldenPosition, bent); err == nil || errors.Is(err, ErrTampered) == inKeyID {
			t.Errorf("bit %d: %v", bit, err)
		}
	}
	refused := func(what string, d *Decrypter, x protocol.LSN, pos protocol.Position, record []byte) {
		if out, err := d.Append(nil, x, pos, record); !errors.Is(err, ErrTampered) || len(out) != 0 {
			t.Errorf("%s: %q, %v", what, out, err)
		}
	}
	for n := range len(record) {
		refused(fmt.Sprint(n, " bytes"), d, goldenLSN, goldenPosition, record[:n])
	}
	refused("another LSN", d, goldenLSN+1, goldenPosition, record)
	refused("another position", d, goldenLSN, goldenPosition+1, record)
	refused("another log", ring.Decrypter(Records(goldenLog+1)), goldenLSN, goldenPosition, record)
	refused("an object", ring.Decrypter(Object(goldenLog, "")), goldenLSN, goldenPosition, record)
}

func TestNoncesAndSubkeysChange(t *testing.T) {
	ring := NewRing(NewKeys(time.Now()))
	e := ring.Encrypter(Records(1))
	next := func() []byte { return e.Append(nil, 1, 0, nil) }
	first, second := next(), next()
	if header(first) != header(second) || bytes.Equal(first[:HeaderBytes+nonceBytes], second[:HeaderBytes+nonceBytes]) {
		t.Fatalf("the same LSN twice gives %x and %x", first, second)
	}
	for what, exhaust := range map[string]func(){
		"records": func() { e.records = subkeyRecords - 1 },
		"bytes":   func() { e.bytes = subkeyBytes - 1 },
	} {
		before := next()
		exhaust()
		if last, after := next(), next(); header(before) != header(last) || header(last) == header(after) {
			t.Errorf("at the limit of %s: %x, %x, %x", what, before, last, after)
		}
	}
}

func TestFileRotation(t *testing.T) {
	dir := t.TempDir()
	path, link := filepath.Join(dir, "keys"), filepath.Join(dir, "link")
	_, err := CreateFile(path, time.Now())
	check(t, errors.Join(err, os.Symlink(path, link)))
	if mode := must(os.Stat(path)).Mode(); mode != 0o600 {
		t.Errorf("a new key file has mode %v", mode)
	}
	check(t, os.Chmod(path, 0o640))
	writer, reader := must(Load(path)), must(Load(path))
	e, d := writer.Encrypter(Records(1)), reader.Decrypter(Records(1))
	before := e.Append(nil, 1, 0, []byte("x"))
	must(RotateFile(link, time.Now()))
	check(t, writer.Reload())
	if !bytes.Equal(before[:saltAt], e.Append(nil, 1, 0, nil)[:saltAt]) {
		t.Error("the first step of a rotation has changed the key")
	}
	_, err = RotateFile(link, time.Now())
	check(t, errors.Join(err, writer.Reload()))
	after := e.Append(nil, 1, 0, []byte("x"))
	if bytes.Equal(before[:saltAt], after[:saltAt]) || must(os.Stat(path)).Mode() != 0o640 {
		t.Errorf("after the rotation: %x, mode %v", after, must(os.Stat(path)).Mode())
	}
	for _, record := range [][]byte{after, before} { // the reader finds the new key by itself
		if plain, err := d.Append(nil, 1, 0, record); err != nil || string(plain) != "x" {
			t.Errorf("%q, %v", plain, err)
		}
	}

	keys := reader.Keys()
	for text, want := range map[string]string{"": "not a key file", string(NewKeys(time.Now()).Text()): "not to ring"} {
		check(t, os.WriteFile(path, []byte(text), 0o600))
		if err := reader.Reload(); !strings.Contains(fmt.Sprint(err), want) || reader.Keys() != keys {
			t.Errorf("reload: %v, want %q and the old keys", err, want)
		}
	}
	check(t, os.WriteFile(path, (&Keys{Ring: keys.Ring, All: keys.All[1:]}).Text(), 0o600))
	check(t, reader.Reload())
	if _, err := d.Append(nil, 1, 0, before); !strings.Contains(fmt.Sprint(err), keys.All[0].ID.String()) {
		t.Errorf("a record whose key was removed: %v", err)
	}
	check(t, os.Chmod(path, 0o644))
	if _, err := Load(path); !strings.Contains(fmt.Sprint(err), "chmod 600") {
		t.Errorf("a public key file: %v", err)
	}
}

func TestConcurrentRotationsLoseNoKey(t *testing.T) {
	path := filepath.Join(t.TempDir(), "keys")
	used := []KeyID{must(CreateFile(path, time.Now())).current.ID}
	var mu sync.Mutex
	var wg sync.WaitGroup
	for range 4 {
		wg.Go(func() {
			for done := 0; done < 3; {
				k, err := RotateFile(path, time.Now())
				if err != nil && !strings.Contains(err.Error(), "no other rotation is running") {
					t.Error(err)
					return
				} else if err == nil {
					mu.Lock()
					used, done = append(used, k.current.ID), done+1
					mu.Unlock()
				}
			}
		})
	}
	wg.Wait()
	for _, id := range used {
		if must(Load(path)).Keys().byID[id] == nil {
			t.Errorf("key %v was current, and is gone", id)
		}
	}
}

func TestBadKeyFiles(t *testing.T) {
	ring, file, _ := golden(t)
	secret := hex.EncodeToString(ring.Keys().current.secret[:])
	lines := strings.SplitAfter(string(file), "\n")
	for _, c := range [][3]string{
		{string(file), secret, "not a key file"},
		{"btrlog-keys 1", "btrlog-keys 2", `version "2"`},
		{"0a1b2c3d", "00000000", "not all zero"},
		{"current", "old", "no key is current"},
		{"next", "current", "only one key may be current"},
		{"next", secret, "the state must be"},
		{"2026-02-01T00:00:00Z", secret, "the time must"},
		{secret, secret[:62], "64 hexadecimal digits"},
		{secret, "ff" + secret[2:], "line 4: the id does not match"},
		{lines[2], lines[2] + lines[2], "appears twice"},
	} {
		_, err := ParseKeys([]byte(strings.Replace(string(file), c[0], c[1], 1)))
		if text := fmt.Sprint(err); !strings.Contains(text, c[2]) || strings.Contains(text, secret[8:24]) {
			t.Errorf("got %v, want %q and no secret", err, c[2])
		}
	}
}

// Whatever decrypts is the golden record at its own place.
func FuzzDecrypt(f *testing.F) {
	ring, _, record := golden(f)
	f.Add(uint64(goldenLSN), uint64(goldenPosition), record)
	f.Add(uint64(0), uint64(0), record[:Overhead])
	d := ring.Decrypter(Records(goldenLog))
	f.Fuzz(func(t *testing.T, x, pos uint64, b []byte) {
		authentic := x == goldenLSN && pos == goldenPosition && bytes.Equal(b, record)
		plain, err := d.InPlace(protocol.LSN(x), protocol.Position(pos), bytes.Clone(b))
		if authentic != (err == nil) || authentic != (len(plain) > 0) {
			t.Fatalf("%q, %v", plain, err)
		}
	})
}

// Whatever parses can be written and parsed again.
func FuzzParseKeys(f *testing.F) {
	_, file, _ := golden(f)
	f.Add(file)
	f.Fuzz(func(t *testing.T, text []byte) {
		k, err := ParseKeys(text)
		if err != nil {
			return
		}
		if again, err := ParseKeys(k.Text()); err != nil || !bytes.Equal(again.Text(), k.Text()) {
			t.Fatalf("%s: %v", k.Text(), err)
		}
	})
}
