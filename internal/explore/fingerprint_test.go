package explore

import (
	_ "embed"
	"reflect"
	"regexp"
	"strings"
	"testing"

	"github.com/btrlog/btrlog/internal/protocol"
)

//go:embed fingerprint.go
var fingerprintSource string

// TestReflectedNamesExist checks the field and type names that fingerprint.go has in strings. The
// compiler does not notice when package protocol renames one of them.
func TestReflectedNamesExist(t *testing.T) {
	names, seen := map[string]bool{}, map[reflect.Type]bool{}
	var visit func(reflect.Type)
	visit = func(typ reflect.Type) {
		if seen[typ] {
			return
		}
		seen[typ], names[typ.Name()] = true, true
		switch typ.Kind() {
		case reflect.Pointer, reflect.Slice, reflect.Array, reflect.Map:
			visit(typ.Elem())
		case reflect.Struct:
			for i := range typ.NumField() {
				names[typ.Field(i).Name] = true
				visit(typ.Field(i).Type)
			}
		}
	}
	visit(typeWriter)
	visit(typeOpener)
	visit(reflect.TypeFor[protocol.Shard]())
	_, afterImports, _ := strings.Cut(fingerprintSource, "\n)\n")
	for _, m := range regexp.MustCompile(`"(\w+)"`).FindAllStringSubmatch(afterImports, -1) {
		if !names[m[1]] {
			t.Errorf("the state machines have no field or type named %q", m[1])
		}
	}
}
