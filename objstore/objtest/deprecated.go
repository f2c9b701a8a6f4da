package objtest

import "net/http"

// stripConditions returns Remote.StripConditions, or else the deprecated Remote.Deaf.
func (r Remote) stripConditions() func(req *http.Request, absent, match bool) {
	if r.StripConditions == nil {
		return r.Deaf
	}
	return r.StripConditions
}
