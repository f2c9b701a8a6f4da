package remote

import (
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"
)

// Param receives the value of a URL query parameter.
type Param func(value string) error

// Text returns a Param that stores the value in a string.
func Text(into *string) Param {
	return func(value string) error {
		*into = value
		return nil
	}
}

// ReadURL parses a store URL. The URL's host is the name of the bucket or container, and its path
// is the key prefix. Leading and trailing slashes are removed from the prefix. A query parameter
// may appear only once and must have a value, which is passed to the matching Param. Error messages
// include the given example URL. The returned name may be empty, in which case the caller must
// reject the URL.
func ReadURL(u *url.URL, example string, params map[string]Param) (name, prefix string, err error) {
	bad := func(format string, args ...any) (string, string, error) {
		return "", "", fmt.Errorf("objstore: %s URL: %s; write for example %s",
			u.Scheme, fmt.Sprintf(format, args...), example)
	}
	if u.User != nil {
		return bad("it must not contain credentials; use the environment or another source that the SDK supports")
	}
	q, err := url.ParseQuery(u.RawQuery)
	if err != nil {
		return bad("its query is malformed")
	}
	for _, k := range slices.Sorted(maps.Keys(q)) {
		set := params[k]
		switch v := q[k]; {
		case set == nil:
			return bad("%q is not known; it takes %s", k, strings.Join(slices.Sorted(maps.Keys(params)), ", "))
		case len(v) != 1 || v[0] == "":
			return bad("%q needs one value", k)
		default:
			if err := set(v[0]); err != nil {
				return bad("%s: %v", k, err)
			}
		}
	}
	return u.Host, strings.Trim(u.Path, "/"), nil
}
