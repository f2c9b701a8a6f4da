package test

import (
	"debug/dwarf"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/btrlog/btrlog/bindings/internal/rig"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
)

// Rust repeats all of btrlog.h. Python and Java repeat what they use, but each enum and struct
// whole.
func TestDeclarationsMatchTheHeader(t *testing.T) {
	t.Parallel()
	python := run(t, rig.Command("declarations.py"))
	java := run(t, rig.Java("java", "-XX:TieredStopAtLevel=1", "io.btrlog.Declarations"))
	compare := func(t *testing.T, text string) map[string]string {
		h := compileHeader(t, text)
		return map[string]string{
			"Rust":   differencesInRust(t, h),
			"Python": differences(h.lines(inPython), python),
			"Java":   differences(h.lines(inJava), java),
		}
	}
	text := source(t, "c/include/btrlog.h")
	for language, found := range compare(t, text) {
		if found != "" {
			t.Fatalf("%s differs from btrlog.h:\n%s", language, found)
		}
	}

	for _, c := range []struct{ name, old, new string }{
		{"changed macro", "BTRLOG_DEFAULT (-1)", "BTRLOG_DEFAULT (-2)"},
		{"new code", "BTRLOG_OK = 0,", "BTRLOG_OK = 0, BTRLOG_NEW = 99,"},
		{"new field", "btrlog_bytes bytes;", "btrlog_bytes bytes; uint64_t more;"},
		{"changed argument", "uint64_t to, int mode,", "uint64_t to, int64_t mode,"},
	} {
		t.Run(c.name, func(t *testing.T) {
			for language, found := range compare(t, strings.Replace(text, c.old, c.new, 1)) {
				if found == "" {
					t.Errorf("the check of %s misses it if %q becomes %q", language, c.old, c.new)
				}
			}
		})
	}
}

// lines describes the header. Each line begins with the name of its declaration.
func (h header) lines(spell func(dwarf.Type) string) (all []string) {
	for name, value := range h.macros {
		all = append(all, fmt.Sprintf("%s = %d", name, value))
	}
	for name, enum := range h.enums {
		for _, member := range enum.Val {
			all = append(all, fmt.Sprintf("%s %s = %d", name, member.Name, member.Val))
		}
	}
	for name, s := range h.structs {
		all = append(all, fmt.Sprintf("%s has %d bytes", name, s.Size()))
		for _, f := range s.Field {
			all = append(all, fmt.Sprintf("%s %s %s at %d", name, f.Name, spell(f.Type), f.ByteOffset))
		}
	}
	for name, f := range h.functions {
		all = append(all, fmt.Sprintf("%s (%s) %s", name, spellAll(f.ParamType, spell), spell(f.ReturnType)))
	}
	slices.Sort(all)
	return all
}

// differences compares what a language has printed with the header's lines for the same names.
func differences(want []string, printed string) (report string) {
	got := strings.Split(printed, "\n")
	repeated := map[string]bool{}
	for _, line := range got {
		name, _, _ := strings.Cut(line, " ")
		repeated[name] = true
		if !slices.Contains(want, line) {
			report += "only in the binding: " + line + "\n"
		}
	}
	for _, line := range want {
		if name, _, _ := strings.Cut(line, " "); repeated[name] && !slices.Contains(got, line) {
			report += "only in the header:  " + line + "\n"
		}
	}
	return report
}

// inPython spells a type. In ctypes, char* and void* differ only in how a value is converted.
func inPython(c dwarf.Type) string {
	switch c := bare(c).(type) {
	case *dwarf.PtrType:
		return strings.Replace("*"+inPython(c.Type), "*char", "*void", 1)
	case *dwarf.ArrayType:
		return fmt.Sprintf("[%d]%s", c.Count, inPython(c.Type))
	case *dwarf.StructType:
		return c.StructName
	default:
		return scalar(c)
	}
}

// inJava spells a type. Java has no unsigned ones, and passes pointers as longs. A struct within
// another loses its name.
func inJava(c dwarf.Type) string {
	switch c := bare(c).(type) {
	case *dwarf.PtrType, *dwarf.IntType, *dwarf.UintType, *dwarf.CharType, *dwarf.UcharType:
		return fmt.Sprint("i", 8*c.Size())
	case *dwarf.ArrayType:
		return fmt.Sprintf("[%d]%s", c.Count, inJava(c.Type))
	case *dwarf.StructType:
		var fields []string
		for _, f := range c.Field {
			fields = append(fields, inJava(f.Type))
		}
		return "{" + strings.Join(fields, ",") + "}"
	default:
		return scalar(c)
	}
}

func inRust(c dwarf.Type) string {
	if alias, ok := c.(*dwarf.TypedefType); ok && alias.Name == "size_t" {
		return "usize"
	}
	switch c := bare(c).(type) {
	case *dwarf.PtrType:
		if target, ok := c.Type.(*dwarf.QualType); ok && target.Qual == "const" {
			return "*const " + inRust(target.Type)
		}
		return "*mut " + inRust(c.Type)
	case *dwarf.ArrayType:
		return fmt.Sprintf("[%s; %d]", inRust(c.Type), c.Count)
	case *dwarf.StructType:
		return c.StructName
	default:
		return strings.NewReplacer("char", "c_char", "void", "c_void").Replace(scalar(c))
	}
}

// differencesInRust has the compiler check btrlog-sys against assertions that come from the header.
func differencesInRust(t *testing.T, h header) (report string) {
	crate := source(t, "rust/btrlog-sys/src/lib.rs")
	checks := assertionsForRust(h)
	for name := range strings.FieldsSeq(matches(`pub (?:const|struct|type|fn) (\w+)`, crate)) {
		if matches(`\b(`+name+`)\b`, checks) == "" {
			report += "only in the binding: " + name + "\n"
		}
	}
	dir := t.TempDir()
	cluster.Must(t, os.WriteFile(dir+"/checked.rs", []byte(crate+checks), 0o644))
	rustc := exec.Command("rustc", "--edition=2024", "--crate-type=lib", "--emit=metadata", "checked.rs")
	rustc.Dir = dir
	if output, err := rustc.CombinedOutput(); err != nil {
		report += fmt.Sprintf("%v\n%s", err, output)
	}
	return report
}

func assertionsForRust(h header) (code string) {
	add := func(format string, args ...any) { code += fmt.Sprintf("const _: "+format+";\n", args...) }
	for name, value := range h.macros {
		add("() = assert!(%s as i128 == %d)", name, value)
	}
	for _, enum := range h.enums {
		for _, member := range enum.Val {
			add("() = assert!(%s as i128 == %d)", member.Name, member.Val)
		}
	}
	for name, c := range h.aliases {
		add("fn(&%s) -> &%s = |same| same", name, inRust(c))
	}
	for name, s := range h.structs {
		add("() = assert!(size_of::<%s>() == %d)", name, s.Size())
		fields := ""
		for _, f := range s.Field {
			add("() = assert!(core::mem::offset_of!(%s, %s) == %d)", name, f.Name, f.ByteOffset)
			kind := inRust(f.Type)
			if f.Name == "iov_base" { // the library only reads records, which C's struct cannot say
				kind = strings.Replace(kind, "*mut", "*const", 1)
			}
			add("fn(&%s) -> &%s = |s| &s.%s", name, kind, f.Name)
			fields += f.Name + ": _, "
		}
		add("fn(%[1]s) = |%[1]s { %[2]s}| ()", name, fields) // it fails if the crate has more fields
	}
	for name, f := range h.functions {
		result := strings.TrimSuffix(" -> "+inRust(f.ReturnType), " -> c_void")
		add(`unsafe extern "C" fn(%s)%s = %s`, spellAll(f.ParamType, inRust), result, name)
	}
	return code
}
