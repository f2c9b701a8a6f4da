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

// TestDumpShowsHeldRecords compares two writers that differ only in whether they have sent LSN 3.
func TestDumpShowsHeldRecords(t *testing.T) {
	dump := func(ackAfter protocol.LSN, held int) string {
		inc := incOf(0, 0)
		w, err := protocol.NewWriter(protocol.WriterConfig{
			Log: 1, Epoch: 1, Start: 1, Qw: 1, Flights: 1,
			Ensemble: protocol.Ensemble{{Node: "a", Incarnation: inc}},
			History:  protocol.History{{Epoch: 1, Start: 1}},
			Settings: protocol.Settings{Window: 16, SegmentBytes: protocol.MinSegmentBytes},
		}, 0)
		if err != nil {
			t.Fatal(err)
		}
		for range 3 {
			lsn, err := w.Append(0, []byte("x"))
			if err != nil {
				t.Fatal(err)
			}
			if lsn == ackAfter {
				w.HandleAck(0, &protocol.Ack{Log: 1, Epoch: 1, Incarnation: inc, First: 1, Last: 1, Label: 1})
			}
		}
		if w.Held() != held {
			t.Fatalf("%d records are held back, want %d", w.Held(), held)
		}
		forget(w)
		var d dumper
		d.value(reflect.ValueOf(w))
		return string(d.buf)
	}
	if dump(2, 1) == dump(3, 0) {
		t.Error("a writer that holds a record back has the same dump as one that has sent it")
	}
}
