package login

import (
	"fmt"
	"strings"
	"testing"
)

func TestUsersAsOtherToolsWriteThem(t *testing.T) {
	const (
		key      = "AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA="
		verifier = "SCRAM-SHA-256$4096:c2FsdA==$" + key + ":" + key
		md5      = "md5c3a1b1a5f9e2d7c8b6a4e0f1d2c3b4a5"
	)
	for _, c := range []struct {
		line    string
		admits  bool
		warning string
	}{
		{line: "standby:se:cret", admits: true},
		{line: "standby:md5-is-not-my-hash", admits: true},
		{line: "standby:" + verifier, admits: true},
		{line: "standby: '" + verifier + "' ", admits: true},
		{line: "standby:" + md5, warning: "md5"},
		{line: "standby: " + md5, warning: "md5"},
		{line: "standby:$2y$05$c4WoMPo3SXsafkva", warning: "another hash"},
		{line: "standby|" + verifier, warning: "a colon"},          // psql --no-align
		{line: `"standby" "` + verifier + `"`, warning: "a colon"}, // PgBouncer
		{line: `standby:""`, warning: "only spaces or quotes"},
		{line: "db1:5440:*:standby:secret", admits: true, warning: ".pgpass"},
		{line: "standby: secret", admits: true, warning: "spaces and quotes"},
	} {
		users, warnings, err := ParseUsers("other:password\n" + c.line)
		said := fmt.Sprint(warnings)
		if err != nil || (len(users) == 2) != c.admits || (len(warnings) > 0) != (c.warning != "") ||
			!strings.Contains(said, c.warning) || strings.Contains(said, md5) {
			t.Errorf("%q gives %d users, the warnings %s and the error %v; want it admitted: %t, and the warning %q",
				c.line, len(users), said, err, c.admits, c.warning)
		}
		if strings.Contains(c.line, verifier) && c.admits && users["standby"].Salt != "salt" {
			t.Errorf("%q was taken as a password", c.line)
		}
		_, _, err = ParseUsers(c.line)
		if !c.admits && !strings.Contains(fmt.Sprint(err), c.warning) {
			t.Errorf("%q alone gives %v, want a refusal with %q", c.line, err, c.warning)
		}
	}
}

func TestUsersInUTF16WithoutAMarkAreRefused(t *testing.T) {
	users, _, err := ParseUsers("\x00a\x00:\x00b\x00\n")
	if !strings.Contains(fmt.Sprint(err), "without a byte order mark") {
		t.Errorf("got %d users, and the error %v", len(users), err)
	}
}
