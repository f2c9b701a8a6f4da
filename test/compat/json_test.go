package compat

import (
	"encoding/json"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"maps"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
)

// JSON is checked twice. TestRunning compares what the programs print, but it must forgive a key
// that is omitted when empty, because such a key may come and go with timing. TestJSONKeys compares
// the declarations. It sees those keys too, and the outputs that TestRunning does not provoke.
func TestJSONKeys(t *testing.T) {
	t.Parallel()
	was := declaredObjects(t, last)
	atLeast(t, 50, len(was), "structs")
	judge(t, "json", lostKeys(was, declaredObjects(t, head)))
}

// object is a struct as encoding/json sees it.
type object struct {
	name     string // package.Type, or package.struct if it has no name
	tagged   bool
	keys     map[string]bool // true if the key is omitted when empty
	embedded []string
}

func (o *object) lacks(keys []string) []string {
	return slices.DeleteFunc(slices.Clone(keys), func(k string) bool { _, ok := o.keys[k]; return ok })
}

// lostKeys demands for each old struct with JSON tags a struct that has all its keys. Types may be
// renamed and moved. But if a type has kept its name, no other can stand in for it.
func lostKeys(was, is []*object) (differences []string) {
	for _, old := range was {
		if !old.tagged {
			continue
		}
		later := slices.DeleteFunc(slices.Clone(is), func(o *object) bool { return o.name != old.name || !o.tagged })
		if len(later) == 0 || strings.HasSuffix(old.name, ".struct") {
			later = is
		}
		keys := slices.Sorted(maps.Keys(old.keys))
		lost := keys
		for _, o := range later {
			if l := o.lacks(keys); len(l) < len(lost) {
				lost = l
			}
		}
		for _, key := range lost {
			differences = append(differences, fmt.Sprintf("%s: key %s removed", old.name, key))
		}
	}
	return differences
}

var declaredObjects = once(func(t *testing.T, tr *tree) []*object {
	var files []*ast.File
	for _, path := range tr.files(t, ".go") {
		// These programs measure and check BtrLog. No user gets them.
		if strings.HasPrefix(path, "internal/lint/") || strings.HasPrefix(path, "release/") ||
			strings.HasPrefix(path, "deploy/release/") || strings.HasPrefix(path, "internal/testkit/") ||
			strings.Contains(path, "/cmd/bench/") {
			continue
		}
		f, err := parser.ParseFile(token.NewFileSet(), filepath.Join(tr.src, path), nil, parser.SkipObjectResolution)
		check(t, err)
		files = append(files, f)
	}
	return objectsOf(files...)
})

func objectsOf(files ...*ast.File) (all []*object) {
	byName := map[string]*object{}
	for _, f := range files {
		names := map[ast.Node]string{}
		declared := map[ast.Node]bool{}
		for n := range ast.Preorder(f) {
			switch n := n.(type) {
			case *ast.TypeSpec:
				names[n.Type] = n.Name.Name
				declared[n.Type] = true
				if base, ok := n.Type.(*ast.Ident); ok { // a type that sheds the methods of another
					o := &object{name: f.Name.Name + "." + n.Name.Name, keys: map[string]bool{},
						embedded: []string{f.Name.Name + "." + base.Name}}
					byName[o.name] = o
				}
			case *ast.FuncDecl:
				if n.Recv != nil && n.Name.Name == "MarshalJSON" { // its structs are the form of its type
					for inner := range ast.Preorder(n.Body) {
						names[inner] = strings.TrimPrefix(types.ExprString(n.Recv.List[0].Type), "*")
					}
				}
			case *ast.StructType:
				o := newObject(f.Name.Name, names[n], n)
				all = append(all, o)
				if byName[o.name] == nil || declared[n] {
					byName[o.name] = o
				}
			}
		}
	}
	var embed func(o *object)
	embed = func(o *object) {
		names := o.embedded
		o.embedded = nil
		for _, name := range names {
			if inner := byName[name]; inner != nil {
				embed(inner)
				maps.Copy(o.keys, inner.keys)
			}
		}
	}
	for _, o := range all {
		embed(o)
	}
	return all
}

func newObject(pkg, name string, s *ast.StructType) *object {
	if name == "" {
		name = "struct"
	}
	o := &object{name: pkg + "." + name, keys: map[string]bool{}}
	for _, field := range s.Fields.List {
		tag := ""
		if field.Tag != nil {
			tag = reflect.StructTag(strings.Trim(field.Tag.Value, "`")).Get("json")
		}
		if tag == "-" {
			continue
		}
		o.tagged = o.tagged || tag != ""
		key, options, _ := strings.Cut(tag, ",")
		omitted := strings.Contains(options, "omit")
		if key != "" {
			o.keys[key] = omitted
			continue
		}
		for _, n := range field.Names {
			if n.IsExported() {
				o.keys[n.Name] = omitted
			}
		}
		if field.Names == nil {
			inner := strings.TrimPrefix(types.ExprString(field.Type), "*")
			if !strings.Contains(inner, ".") {
				inner = pkg + "." + inner
			}
			o.embedded = append(o.embedded, inner)
		}
	}
	return o
}

// shape is the union of the JSON values that were seen in one place.
type shape struct {
	kind     string // empty if only null was seen
	keys     map[string]*shape
	elements *shape
}

// shapeOf merges the JSON values at the start of a text.
func shapeOf(text string) *shape {
	s := new(shape)
	for d := json.NewDecoder(strings.NewReader(text)); ; {
		var v any
		if d.Decode(&v) != nil {
			return s
		}
		s.add(v)
	}
}

func (s *shape) add(v any) {
	switch v := v.(type) {
	case nil:
	case map[string]any:
		s.kind = "object"
		if s.keys == nil {
			s.keys = map[string]*shape{}
		}
		for key, inner := range v {
			if s.keys[key] == nil {
				s.keys[key] = new(shape)
			}
			s.keys[key].add(inner)
		}
	case []any:
		s.kind = "array"
		if s.elements == nil {
			s.elements = new(shape)
		}
		for _, inner := range v {
			s.elements.add(inner)
		}
	default:
		s.kind = fmt.Sprintf("%T", v)
	}
}

// lostIn returns the keys that a later shape lacks, or has with another type. Null and an empty
// array say nothing about what they could hold. The old declarations tell which keys may be absent.
func (s *shape) lostIn(now *shape, path string, declared []*object) (differences []string) {
	switch {
	case s.kind == "" || now.kind == "":
		return nil
	case s.kind != now.kind:
		return []string{fmt.Sprintf("%s: was %s, is %s", path, s.kind, now.kind)}
	case s.kind == "array":
		return s.elements.lostIn(now.elements, path+"[]", declared)
	}
	keys := slices.Collect(maps.Keys(s.keys))
	for key, inner := range s.keys {
		omits := func(o *object) bool { return o.keys[key] && len(o.lacks(keys)) == 0 }
		if now.keys[key] != nil {
			differences = append(differences, inner.lostIn(now.keys[key], path+"."+key, declared)...)
		} else if !slices.ContainsFunc(declared, omits) {
			differences = append(differences, path+"."+key+": removed")
		}
	}
	return differences
}
