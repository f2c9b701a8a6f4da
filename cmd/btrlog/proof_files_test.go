package main_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// releasedProof returns a file that release 0.3.0 wrote.
func releasedProof(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join("testdata", "proof-0.3.0", name))
	noError(t, err)
	return string(text)
}

// verifyFiles runs 'proof verify' on files with the given contents.
func verifyFiles(t *testing.T, key, checkpoint, record string) result {
	t.Helper()
	dir := t.TempDir()
	return run(t, "", "proof", "verify", "--public-key", writeFile(t, filepath.Join(dir, "key.pub"), key),
		"--checkpoint", writeFile(t, filepath.Join(dir, "kept"), checkpoint),
		"--record", writeFile(t, filepath.Join(dir, "record.json"), record))
}

func TestReleasedProofsVerifyHoweverTheyAreSaved(t *testing.T) {
	t.Parallel()
	for name, save := range map[string]func(string) string{
		"unchanged":       func(s string) string { return s },
		"by Windows":      func(s string) string { return "\ufeff" + strings.ReplaceAll(s, "\n", "\r\n") },
		"from a terminal": func(s string) string { return "\n" + strings.ReplaceAll(s, "\n", "  \n") },
	} {
		key := save(releasedProof(t, "key.pub"))
		for record, checkpoint := range map[string]string{
			"only.json": "one.checkpoint", "real.json": "two.checkpoint", "empty.json": "two.checkpoint",
		} {
			res := verifyFiles(t, key, save(releasedProof(t, checkpoint)), save(releasedProof(t, record)))
			if res.code != 0 || !strings.Contains(res.out, "is as signed") {
				t.Errorf("%s, saved %s: %+v", record, name, res)
			}
		}
	}
}

func TestAProofHasOnlyOneReading(t *testing.T) {
	t.Parallel()
	key := releasedProof(t, "key.pub")
	checkpoint := releasedProof(t, "two.checkpoint")
	record := releasedProof(t, "real.json")
	before := func(member string) string { return strings.Replace(record, "{", "{"+member+",", 1) }
	for _, c := range []struct{ record, says string }{
		{strings.Replace(record, `"data"`, `"data": "b3RoZXI=", "Data"`, 1), `"Data" is unknown or repeated`},
		{before(`"data": "b3RoZXI="`), `"data" is unknown or repeated`},
		{before(`"d\u0061ta": "b3RoZXI="`), `"data" is unknown or repeated`},
		{strings.Replace(record, `"lsn"`, `"lsn": 7, "l\u017fn"`, 1), "unknown or repeated"}, // Go folds it to s
		{before(`"text": "other"`), `"text" is unknown`},
		{record + `{"data": "b3RoZXI="}`, "text after the object"},
		{strings.Replace(record, `"cmVhbA=="`, `"cmVh\nbA=="`, 1), "not plain base64"},
		{strings.Replace(record, `"cmVhbA=="`, `[114, 101, 97, 108]`, 1), `"data"`},
		{strings.Replace(record, `"position":0,`, "", 1), `"position" is missing`},
	} {
		bad(t, verifyFiles(t, key, checkpoint, c.record), 1, "is no proof", c.says)
	}
	other := releasedProof(t, "one.checkpoint")
	for _, forged := range []string{other + "\n" + checkpoint, checkpoint + other, checkpoint + "and more\n"} {
		bad(t, verifyFiles(t, key, forged, record), 1, "not what was signed")
	}
}

func TestAWrongFileIsNoForgery(t *testing.T) {
	t.Parallel()
	key := releasedProof(t, "key.pub")
	checkpoint := releasedProof(t, "two.checkpoint")
	record := releasedProof(t, "real.json")
	secretFile := filepath.Join(t.TempDir(), "key")
	good(t, "", "proof", "key", secretFile)
	secret, err := os.ReadFile(secretFile)
	noError(t, err)
	for _, c := range []struct{ key, checkpoint, record, says string }{
		{"", checkpoint, record, "key.pub is empty"},
		{string(secret), checkpoint, record, "key.pub has a secret key"},
		{"ssh-ed25519 AAAAC3NzaC1lZDI1NTE5 me@host", checkpoint, record, "key.pub must have only public keys"},
		{key, "\n", record, "kept is empty"},
		{key, record, record, "kept is no checkpoint"},
		{key, checkpoint, "", "record.json is empty"},
	} {
		res := verifyFiles(t, c.key, c.checkpoint, c.record)
		bad(t, res, 1, c.says)
		if strings.Contains(res.err, "not what was signed") || strings.Contains(res.err, "PRIVATE") {
			t.Errorf("the error alleges a forgery, or quotes a secret: %s", res.err)
		}
	}
}

func TestAVerdictInJSON(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	log := newLog(t)
	good(t, "one\ntwo\n", onShared(t, "append", log)...)
	proof := func(line string) result {
		return runIn(t, dir, strings.Fields("proof "+line+" --nodes "+sharedNodes(t))...)
	}
	hasAll(t, proof("key k").out, "k.pub")
	hasAll(t, proof("sign --key k "+log).out, "2 new records")
	checkpoint := " --json --checkpoint " + log + ".checkpoint"
	verify := "verify --public-key k.pub" + checkpoint
	hasAll(t, proof(verify).out, `"from":1,"to":2,"as_signed":true}`)

	record := proof("record --lsn 2" + checkpoint).out
	writeFile(t, filepath.Join(dir, "real"), record)
	hasAll(t, proof(verify+" --record real").out, `"from":2,"to":2,"as_signed":true,"sha256":"`)

	writeFile(t, filepath.Join(dir, "changed"), strings.Replace(record, `"dHdv"`, `"c2l4"`, 1))
	res := proof(verify + " --record changed")
	if res.code != 1 || !strings.Contains(res.out, `"as_signed":false,"problems":["`) {
		t.Errorf("a changed record: %+v", res)
	}
}
