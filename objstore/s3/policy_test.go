package s3

import (
	"encoding/json"
	"net/http"
	"os"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/objstore"
)

// manualsPolicy returns a function that says whether the manual's policy allows a request.
func manualsPolicy(t *testing.T) func(*http.Request) bool {
	manual, err := os.ReadFile("../../docs/SECURITY.md")
	if err != nil {
		t.Fatal(err)
	}
	var policy struct {
		Statement []struct {
			Effect, Resource string
			Action           json.RawMessage // one name, or a list
		}
	}
	if err := json.Unmarshal(regexp.MustCompile(`(?s)\{"Version".*?\n\]\}`).Find(manual), &policy); err != nil {
		t.Fatal(err)
	}
	actions := map[string]string{http.MethodGet: "GetObject", http.MethodHead: "GetObject",
		http.MethodPut: "PutObject", http.MethodDelete: "DeleteObject"}
	return func(r *http.Request) (allowed bool) {
		_, key, _ := strings.Cut(r.URL.Path[1:], "/")
		action, resource := actions[r.Method], "arn:aws:s3:::logs/"+key
		if key == "" {
			action, resource = "ListBucket", "arn:aws:s3:::logs"
		}
		for _, s := range policy.Statement {
			prefix, isPattern := strings.CutSuffix(s.Resource, "*")
			applies := resource == s.Resource || isPattern && strings.HasPrefix(resource, prefix)
			if !applies || !strings.Contains(string(s.Action), `"s3:`+action+`"`) {
				continue
			}
			if s.Effect == "Deny" {
				return false
			}
			allowed = true
		}
		return allowed
	}
}

// The policy forbids deletions in logs/, where a program writes first. It deletes elsewhere.
func TestNewKeysPassUnderTheManualsPolicy(t *testing.T) {
	_, write := sharedFile(t)
	allows := manualsPolicy(t)
	const record, checkpoint = "prod/logs/db.json", "prod/mount/1/checkpoint"
	var hasSwitched atomic.Bool
	o := refusing(t, func(r *http.Request) (int, string) {
		if !allows(r) {
			return http.StatusForbidden, "AccessDenied"
		}
		if strings.HasSuffix(r.URL.Path, checkpoint) && strings.Contains(r.Header.Get("Authorization"), "=SECOND/") {
			hasSwitched.Store(true)
		}
		return 0, ""
	})
	o.Credentials = nil
	write("FIRST", "dummy")
	s := mustNew(t, o)
	put := func(key string) {
		if _, err := s.Put(t.Context(), key, []byte("v"), nil, objstore.Always()); err != nil {
			t.Fatal(err)
		}
	}
	put(record)
	put(checkpoint)
	if s.Delete(t.Context(), record) == nil || s.Delete(t.Context(), checkpoint) != nil {
		t.Fatal("the policy is not the one that this test is about")
	}

	write("SECOND", "dummy")
	wait.For(t, "the new keys to be used", func() bool {
		put(checkpoint)
		if err := s.(objstore.CredentialRenewer).WaitingCredentials(); err != nil {
			t.Fatal(err)
		}
		return hasSwitched.Load()
	})
	if err := objstore.Probe(t.Context(), s, "prod"); err != nil {
		t.Error(err)
	}
}
