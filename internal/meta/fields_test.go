package meta

import (
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog/internal/meta/placement"
	"github.com/btrlog/btrlog/internal/protocol"
)

// Several functions list the fields of a LogRecord. The tests named TestEveryField change each
// field alone, and expect those functions to notice. They find the fields by reflection, so they
// cover a new one at once. This file has their tools.

// field is a value within a LogRecord that has no parts.
type field struct {
	path string // such as "Options.Retention.Age"; a slice stands for its last element
}

// eachField runs a subtest for each field of a LogRecord.
func eachField(t *testing.T, test func(*testing.T, field)) {
	for _, f := range fieldsOf(t, "", reflect.TypeFor[LogRecord]()) {
		t.Run(f.path, func(t *testing.T) { test(t, f) })
	}
}

func fieldsOf(t *testing.T, path string, of reflect.Type) (fields []field) {
	for of.Kind() == reflect.Slice || of.Kind() == reflect.Pointer {
		of = of.Elem()
	}
	if of.Kind() != reflect.Struct || of == reflect.TypeFor[time.Time]() {
		return []field{{path: path}}
	}

	for i := range of.NumField() {
		part := of.Field(i)
		partPath := strings.TrimPrefix(path+"."+part.Name, ".")
		if !part.IsExported() {
			t.Fatalf("export LogRecord.%s, or it cannot be stored", partPath)
		}
		fields = append(fields, fieldsOf(t, partPath, part.Type)...)
	}
	return fields
}

// in returns the field's place in a record. It gives an empty slice or pointer an element.
func (f field) in(r *LogRecord) reflect.Value {
	v := reflect.ValueOf(r).Elem()
	for name := range strings.SplitSeq(f.path, ".") {
		v = v.FieldByName(name)
		for v.Kind() == reflect.Slice || v.Kind() == reflect.Pointer {
			v = lastElement(v)
		}
	}
	return v
}

func lastElement(v reflect.Value) reflect.Value {
	if v.Kind() == reflect.Pointer {
		if v.IsNil() {
			v.Set(reflect.New(v.Type().Elem()))
		}
		return v.Elem()
	}
	if v.Len() == 0 {
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
	}
	return v.Index(v.Len() - 1)
}

// outermost returns the field of the record itself that contains f.
func (f field) outermost(r *LogRecord) reflect.Value {
	name, _, _ := strings.Cut(f.path, ".")
	return reflect.ValueOf(r).Elem().FieldByName(name)
}

// isAmong reports whether one of the paths names the field, or something that contains it.
func (f field) isAmong(paths ...string) bool {
	return slices.ContainsFunc(paths, func(p string) bool { return strings.HasPrefix(f.path+".", p+".") })
}

// validChanges has a change for each field whose next value would be invalid.
var validChanges = map[string]func(*LogRecord){
	"State": func(r *LogRecord) {
		r.State = Deleted
		r.Holds = nil
	},
	"Wanted.Survive":               func(r *LogRecord) { r.Wanted = placement.GoalOf(protocol.SurviveNode) },
	"Options.Durability":           func(r *LogRecord) { r.Options.Durability = Memory },
	"Options.AddedOptions.Survive": func(r *LogRecord) { r.Options.Survive = protocol.SurviveNode },
	"Options.AddedOptions.Positions": func(r *LogRecord) {
		r.Options.Positions = !r.Options.Positions
		r.TrimMark = protocol.Mark{}
	},
	"Role.Kind":   func(r *LogRecord) { r.Role.Kind = Sealed },
	"Role.Broken": func(r *LogRecord) { r.Role.Broken = Incomplete },
}

// change gives the field another value. In a fullRecord, that is a valid one.
func (f field) change(t *testing.T, r *LogRecord) {
	if change := validChanges[f.path]; change != nil {
		change(r)
		return
	}

	switch v := f.in(r); {
	case v.Type() == reflect.TypeFor[time.Time]():
		v.Set(reflect.ValueOf(v.Interface().(time.Time).Add(time.Second)))
	case v.Type() == reflect.TypeFor[time.Duration]():
		v.SetInt(v.Int() + int64(time.Second))
	case v.CanInt():
		v.SetInt(v.Int() + 1)
	case v.CanUint():
		v.SetUint(v.Uint() + 1)
	case v.Kind() == reflect.Bool:
		v.SetBool(!v.Bool())
	case v.Kind() == reflect.String:
		v.SetString(v.String() + "x")
	default:
		t.Fatalf("teach field.change in fields_test.go to change a %v", v.Type())
	}
}

// fullRecord returns a record with room for a change of any one field. A new field needs a value
// here only if it has parts.
func fullRecord() *LogRecord {
	r := sampleRecord()
	r.Ensemble, _, _ = EnsembleID(fullEnsemble()) // those members are valid
	r.Epoch = 8
	r.OpenNonce = ForMaintenance.Nonce("n8")
	r.Displaced = User{Epoch: 5, Nonce: "n5", Opener: "host-2"}
	r.Wanted = placement.Goal{N: 5, Qw: 4, Zones: 1}
	r.Options.N = 4
	r.Options.Qw = 3
	r.Options.Positions = true
	r.TrimMark = protocol.Mark{LSN: 2, Position: 200}
	r.Lost = []LostRange{{Lost: protocol.Lost{From: 9, To: 12, Epoch: 3}, At: r.Created}}
	r.Holds = []Hold{{Name: "backup", From: 15, Renewed: r.Created, Stamp: "s1"}}
	r.Mark = ProgramMark{Kind: "mount"}
	r.Declared = Declaration{Whole: RefTo("whole", 1), Parts: []string{"part"}, Needs: []Ref{RefTo("needed", 2)}}
	r.Role = Role{Kind: Copy, Seed: r.TrimMark}
	return &r
}

func fullEnsemble() protocol.Ensemble { return members(1, 2, 3, 4) }

// changed returns a fullRecord with another value in the field.
func (f field) changed(t *testing.T) *LogRecord {
	r := fullRecord()
	f.change(t, r)

	// An invalid value would be refused everywhere, and so hide that the field is forgotten.
	if err := r.validate(); err != nil {
		t.Fatalf("give %s a valid value in validChanges or fullRecord in fields_test.go: %v", f.path, err)
	}
	return r
}

func mustEncode(t *testing.T, r *LogRecord) []byte {
	body, err := r.encode()
	if err != nil {
		t.Fatal(err)
	}
	return body
}
