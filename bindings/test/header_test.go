package test

import (
	"debug/dwarf"
	"debug/elf"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/btrlog/btrlog/internal/testkit/cluster"
)

// header is btrlog.h as the C compiler understands it.
type header struct {
	macros    map[string]int64
	enums     map[string]*dwarf.EnumType
	structs   map[string]*dwarf.StructType
	aliases   map[string]dwarf.Type
	functions map[string]*dwarf.FuncType
}

const macroPrefix, functionPrefix = "macro_", "function_"

// probe adds a type for each macro and prototype, which the debugging information would leave out.
func probe(text string) string {
	code := text
	for name := range strings.FieldsSeq(matches(`#define (BTRLOG_\w+) +\S`, text)) {
		code += fmt.Sprintf("enum %[1]s%[2]s { %[1]svalue_%[2]s = %[2]s };\n", macroPrefix, name)
	}
	for name := range strings.FieldsSeq(matches(`(btrlog_\w+)\(`, text)) {
		code += fmt.Sprintf("typedef __typeof__(%[2]s) %[1]s%[2]s;\n", functionPrefix, name)
	}
	return code
}

func compileHeader(t *testing.T, text string) header {
	dir := t.TempDir()
	cluster.Must(t, os.WriteFile(dir+"/probe.c", []byte(probe(text)), 0o644))
	run(t, shell(dir, "cc -c -g -fno-eliminate-unused-debug-types probe.c"))
	object, err := elf.Open(dir + "/probe.o")
	cluster.Must(t, err)
	defer func() { cluster.Must(t, object.Close()) }()
	info, err := object.DWARF()
	cluster.Must(t, err)
	h := header{map[string]int64{}, map[string]*dwarf.EnumType{}, map[string]*dwarf.StructType{},
		map[string]dwarf.Type{}, map[string]*dwarf.FuncType{}}
	for entries := info.Reader(); ; {
		entry, err := entries.Next()
		cluster.Must(t, err)
		if entry == nil {
			return h
		}
		switch entry.Tag {
		case dwarf.TagEnumerationType, dwarf.TagStructType, dwarf.TagTypedef:
			declared, err := info.Type(entry.Offset)
			cluster.Must(t, err)
			h.add(declared)
		}
	}
}

func (h header) add(declared dwarf.Type) {
	switch d := declared.(type) {
	case *dwarf.EnumType:
		if name, ok := strings.CutPrefix(d.EnumName, macroPrefix); ok {
			h.macros[name] = d.Val[0].Val
		} else if strings.HasPrefix(d.Val[0].Name, "BTRLOG_") {
			h.enums[d.EnumName] = d
		}
	case *dwarf.StructType:
		if strings.HasPrefix(d.StructName, "btrlog_") || d.StructName == "iovec" {
			h.structs[d.StructName] = d
		}
	case *dwarf.TypedefType:
		if name, ok := strings.CutPrefix(d.Name, functionPrefix); ok {
			h.functions[name] = d.Type.(*dwarf.FuncType)
		} else if strings.HasPrefix(d.Name, "btrlog_") {
			h.aliases[d.Name] = d.Type
		}
	}
}

// bare returns a type without its aliases and qualifiers.
func bare(c dwarf.Type) dwarf.Type {
	switch c := c.(type) {
	case *dwarf.TypedefType:
		return bare(c.Type)
	case *dwarf.QualType:
		return bare(c.Type)
	}
	return c
}

// scalar spells a type that has no parts, such as u64.
func scalar(c dwarf.Type) string {
	switch c.(type) {
	case *dwarf.VoidType:
		return "void"
	case *dwarf.CharType, *dwarf.UcharType:
		if c.String() == "char" { // its sign depends on the architecture
			return "char"
		}
		return map[string]string{"signed char": "i8", "unsigned char": "u8"}[c.String()]
	case *dwarf.IntType:
		return fmt.Sprint("i", 8*c.Size())
	case *dwarf.UintType:
		return fmt.Sprint("u", 8*c.Size())
	}
	return c.String() // no language prints this, so a new kind of type fails the comparison
}

func spellAll(types []dwarf.Type, spell func(dwarf.Type) string) string {
	var words []string
	for _, c := range types {
		words = append(words, spell(c))
	}
	return strings.Join(words, ", ")
}
