package azure

import (
	"fmt"
	"strings"
	"unicode/utf8"
)

// Limits of a blob's name.
const (
	maxNameRunes    = 1024
	maxNameElements = 254
)

// checkName applies Azure's additional restrictions to a key that passed objstore.CheckKey.
func checkName(name string) error {
	if n := utf8.RuneCountInString(name); n > maxNameRunes {
		return fmt.Errorf("with its prefix it has %d characters, Azure allows %d", n, maxNameRunes)
	}
	n := 0
	for e := range strings.SplitSeq(name, "/") {
		if n++; strings.HasSuffix(e, ".") {
			return fmt.Errorf("its element %q ends in a dot, which Azure drops", e)
		}
	}
	if n > maxNameElements {
		return fmt.Errorf("with its prefix it has %d elements, Azure allows %d", n, maxNameElements)
	}
	return nil
}

// encodeMetadata converts metadata names to identifiers, as the package comment describes. Valid
// names contain no underscore, so it can serve as the escape character.
func encodeMetadata(meta map[string]string) map[string]*string {
	if len(meta) == 0 {
		return nil
	}
	out := make(map[string]*string, len(meta))
	for k, v := range meta {
		k = strings.ReplaceAll(k, "-", "_h")
		if k[0] >= '0' && k[0] <= '9' {
			k = "_d" + k
		}
		if v == "" || v[0] == '=' {
			v = "=" + v
		}
		out[k] = &v
	}
	return out
}

// decodeMetadata reverses encodeMetadata and restores lower case, which HTTP does not preserve.
// Metadata from other programs is decoded on a best-effort basis.
func decodeMetadata(meta map[string]*string) map[string]string {
	out := make(map[string]string, len(meta))
	for k, v := range meta {
		k = strings.TrimPrefix(strings.ToLower(k), "_d")
		out[strings.ReplaceAll(k, "_h", "-")] = strings.TrimPrefix(value(v), "=")
	}
	return out
}
