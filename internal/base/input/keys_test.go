package input

import (
	"encoding/json"
	"testing"
)

func TestRepeatedKeysAreRefused(t *testing.T) {
	for text, accepted := range map[string]bool{
		`{"a": "a", "b": {"a": ["a", "a", {"a": 1}]}, "c": 1e999}`: true,
		`[{"a": 1}, {"a": 2}]`:             true,
		`{"a": 1, "a": 2}`:                 false,
		`{"a": {}, "b": [], "\u0061": 2}`:  false,
		`[{"x": {"a": 1, "a": 1}}]`:        false,
		`{"tenant": "a", "Tenant": ""}`:    false,
		`{"keys": 1, "\u212aey\u017f": 2}`: false,
	} {
		if err := JSON([]byte(text), new(json.RawMessage)); (err == nil) != accepted {
			t.Errorf("JSON(%s) = %v; want it accepted: %t", text, err, accepted)
		}
	}
}
