package objtest

import (
	"net/http"
	"testing"
)

func TestDeafStripsConditions(t *testing.T) {
	var called string
	hook := func(name string) func(*http.Request, bool, bool) {
		return func(*http.Request, bool, bool) { called += name }
	}
	Remote{Deaf: hook("a")}.stripConditions()(nil, true, false)
	Remote{Deaf: hook("b"), StripConditions: hook("c")}.stripConditions()(nil, true, false)
	if called != "ac" {
		t.Errorf("called %q", called)
	}
}
