package cli

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/base/input"
	"github.com/btrlog/btrlog/internal/meta"
)

// A context is a name for the settings that reach one cluster. This file reads contexts from the
// configuration file, where they have keys such as context.east.nodes.

// ContextName is the flag and the key that select contexts.
const ContextName = "context"

// contextSettings lists the settings that a context has.
var contextSettings = []string{"nodes", "store", "root", "credentials", "token-file", "ca"}

// Context is a named cluster.
type Context struct {
	Name        string   `json:"name"`
	Nodes       []string `json:"nodes,omitempty"`
	Store       string   `json:"store,omitempty"`
	Root        string   `json:"root,omitempty"`
	Credentials string   `json:"credentials,omitempty"`
	TokenFile   string   `json:"token_file,omitempty"`
	CA          string   `json:"ca,omitempty"`
}

// texts returns the settings other than the nodes, by their keys.
func (x *Context) texts() map[string]*string {
	return map[string]*string{
		"store": &x.Store, "root": &x.Root, "credentials": &x.Credentials, "token-file": &x.TokenFile, "ca": &x.CA,
	}
}

func (x *Context) cluster() btrlog.Cluster {
	return btrlog.Cluster{Name: x.Name, StoreURL: x.Store, Nodes: x.Nodes, Root: x.Root,
		Credentials: btrlog.Credentials{Dir: x.Credentials, TokenFile: x.TokenFile}}
}

// check refuses a context that cannot reach a cluster.
func (x *Context) check() error {
	switch {
	case x.Store == "" && len(x.Nodes) == 0:
		return fmt.Errorf("it names no cluster; run 'btrlog context set %s' with --nodes or --store", x.Name)
	case x.Store != "" && len(x.Nodes) > 0:
		return fmt.Errorf("it has both nodes and a store; run 'btrlog context set %s' with one of them", x.Name)
	case x.Store != "":
		return CheckStoreURL(x.Store)
	}
	var err error
	for _, node := range x.Nodes {
		err = cmp.Or(err, CheckHostPort(node))
	}
	return err
}

func contextKey(name, setting string) string { return ContextName + "." + name + "." + setting }

// splitContextKey returns the parts of a key of the form context.NAME.SETTING.
func splitContextKey(key string) (name, setting string, ok bool) {
	rest, ok := strings.CutPrefix(key, ContextName+".")
	dot := strings.LastIndex(rest, ".")
	if !ok || dot < 0 {
		return "", "", false
	}
	return rest[:dot], rest[dot+1:], true
}

// settingOf returns the key whose rules apply to the value of a key in the file.
func settingOf(key string) (string, error) {
	name, setting, ok := splitContextKey(key)
	if !ok {
		return key, nil
	}
	if !slices.Contains(contextSettings, setting) {
		return "", fmt.Errorf("unknown key %q; a context has the keys %s", key, strings.Join(contextSettings, ", "))
	}
	return setting, checkContextName(name)
}

func checkContextName(name string) error {
	if meta.CheckName(name) != nil {
		return Usagef("%q is no name for a context; use letters and digits, and '.', '_' or '-' between them", name)
	}
	return nil
}

// contextNames returns the names of all contexts, sorted.
func (c *config) contextNames() []string {
	names := map[string]bool{}
	for key := range c.entries {
		name, _, ok := splitContextKey(key)
		if ok {
			names[name] = true
		}
	}
	return slices.Sorted(maps.Keys(names))
}

// contextEntries returns the settings of all contexts, as 'config show' prints them.
func (c *config) contextEntries() (list []Setting) {
	for _, key := range slices.Sorted(maps.Keys(c.entries)) {
		_, setting, ok := splitContextKey(key)
		if ok {
			e := c.entries[key]
			list = append(list, Setting{Key: key, Value: redacted(setting, e.value), From: c.place(e)})
		}
	}
	return list
}

// written returns a context as the file has it, which may be nothing.
func (c *config) written(name string) Context {
	x := Context{Name: name}
	nodes, found := c.entries[contextKey(name, "nodes")]
	if found {
		x.Nodes = input.List(nodes.value)
	}
	for setting, text := range x.texts() {
		*text = c.entries[contextKey(name, setting)].value
	}
	return x
}

// checkHasContext names the place that has asked for a context, if that is missing.
func (c *config) checkHasContext(name, askedBy string) error {
	names := c.contextNames()
	switch {
	case slices.Contains(names, name):
		return nil
	case len(names) == 0:
		return Usagef("%s: there is no context %q; 'btrlog context set' makes one", askedBy, name)
	}
	return Usagef("%s: there is no context %q; %s has %s", askedBy, name, c.path, strings.Join(names, ", "))
}

// context returns a context that is ready for use.
func (c *config) context(name, askedBy string) (Context, error) {
	err := c.checkHasContext(name, askedBy)
	if err != nil {
		return Context{}, err
	}
	x := c.written(name)
	x.Root = strings.Trim(x.Root, "/")
	err = x.check()
	for _, path := range []*string{&x.Credentials, &x.TokenFile, &x.CA} {
		if err == nil {
			*path, err = input.Path(*path)
		}
	}
	if err != nil {
		return Context{}, Usagef("context %s in %s: %w", name, c.path, err)
	}
	return x, nil
}
