// Package overlay changes the source code that Go compiles, and leaves the checkout as it is. Tests
// put bugs into the product with it, to show that other tests notice them.
package overlay

import (
	"encoding/json"
	"fmt"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"strings"
)

// Overlay holds the changed text of some files, by their absolute names.
type Overlay map[string]string

// Replace changes a text that a file must contain exactly once, after all earlier changes.
func (o Overlay) Replace(file, old, replacement string) error {
	name, source, err := o.read(file)
	if err != nil {
		return err
	}
	if n := strings.Count(source, old); n != 1 {
		return fmt.Errorf("%s contains %q %d times instead of once; move the replacement with the code", file, old, n)
	}
	o[name] = strings.Replace(source, old, replacement, 1)
	return nil
}

// Import makes a Go file import a package, unless it already does. All lines keep their numbers.
func (o Overlay) Import(file, path string) error {
	name, source, err := o.read(file)
	if err != nil {
		return err
	}
	positions := token.NewFileSet()
	parsed, err := parser.ParseFile(positions, file, source, parser.ImportsOnly)
	if err != nil {
		return err
	}
	quoted := `"` + path + `"`
	for _, imported := range parsed.Imports {
		if imported.Path.Value == quoted {
			return nil
		}
	}
	end := positions.Position(parsed.Name.End()).Offset
	o[name] = source[:end] + "; import " + quoted + source[end:]
	return nil
}

func (o Overlay) read(file string) (name, source string, err error) {
	if name, err = filepath.Abs(file); err != nil {
		return "", "", err
	}
	if changed, ok := o[name]; ok {
		return name, changed, nil
	}
	text, err := os.ReadFile(name)
	return name, string(text), err
}

// Write saves the changed files in an empty directory, and returns the flag for the go command.
func (o Overlay) Write(dir string) (flag string, _ error) {
	copies := map[string]string{}
	for name, source := range o {
		saved := filepath.Join(dir, fmt.Sprint(len(copies), "-", filepath.Base(name)))
		if err := os.WriteFile(saved, []byte(source), 0o600); err != nil {
			return "", err
		}
		copies[name] = saved
	}
	text, err := json.Marshal(map[string]any{"Replace": copies})
	if err != nil {
		return "", err
	}
	list := filepath.Join(dir, "overlay.json")
	return "-overlay=" + list, os.WriteFile(list, text, 0o600)
}
