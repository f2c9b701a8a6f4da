package input

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strings"
	"unicode"
)

// folded returns the same for all keys that encoding/json would match to one field. Those include
// the long s for s, and the Kelvin sign for k.
func folded(key string) string {
	return strings.Map(func(r rune) rune { return unicode.ToUpper(unicode.ToLower(r)) }, key)
}

// checkKeys returns an error if an object anywhere in a JSON text has a key twice, in any case.
// Readers differ in which of the values they take.
func checkKeys(text []byte) error {
	d := json.NewDecoder(bytes.NewReader(text))
	d.UseNumber()
	var open []map[string]bool // the keys of each open object; nil for an array
	for atKey := false; ; {
		token, err := d.Token()
		if err != nil {
			return nil // the end of the text, or a mistake that the decoder reports
		}
		if key, isText := token.(string); isText && atKey {
			seen := open[len(open)-1]
			if seen[folded(key)] {
				line := 1 + bytes.Count(text[:d.InputOffset()], []byte("\n"))
				return fmt.Errorf("line %d: the key %+.40q repeats an earlier one; keep only one of them", line, key)
			}
			seen[folded(key)] = true
			atKey = false
			continue
		}
		switch token {
		case json.Delim('{'):
			open = append(open, map[string]bool{})
		case json.Delim('['):
			open = append(open, nil)
		case json.Delim('}'), json.Delim(']'):
			open = open[:len(open)-1]
		}
		atKey = len(open) > 0 && open[len(open)-1] != nil
	}
}
