package cli

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/btrlog/btrlog/internal/base/input"
	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/objstore/localdir"
)

// A path, a store and a root mean their value without the quotes, comment or spaces around it, and
// with the home directory for ~. A release that took the value literally may have put data at that
// other place. A command then refuses, or else a node would start empty under its old name.

// reading is what a value means, and its literal text.
type reading struct {
	literal, meant string
	from           source
}

// pathFlags name a path although their help does not call it `file` or `directory`.
var pathFlags = []string{"cache", "dir", "out", "output", "prices", "read"}

// IsPath reports whether a flag gets its value settled as a path.
func IsPath(f *pflag.Flag) bool {
	kind, _ := pflag.UnquoteUsage(f)
	return f.Value.Type() == "string" && (kind == "file" || kind == "directory" || slices.Contains(pathFlags, f.Name))
}

// signsOfData lists, by flag, the entries that show that a directory is in use.
var signsOfData = map[string][]string{"dir": {"node.json", DevStore, "n1"}, "ca": {CAKeyFile}}

// SettlePath returns the path that a value means. It refuses if the literal path is in use.
func SettlePath(flag string, r reading) (string, error) {
	meant, err := input.Path(r.meant)
	if err == nil && meant == r.literal || SecretText.MatchString(r.literal) { // checkNoSecrets reports that
		return r.literal, nil
	}
	if err == nil && r.from.Rank == fromEnv && input.Unquote(r.literal) != r.meant {
		err = errors.New("a variable cannot have a comment; remove it, or put quotes around a path that has '#' or ';'")
	}
	signs := signsOfData[flag]
	inUse := func(path string) bool {
		if signs == nil {
			return Exists(path)
		}
		return path != "" && slices.ContainsFunc(signs, func(name string) bool { return Exists(path, name) })
	}
	switch {
	case !inUse(r.literal) && err != nil:
		return "", Usagef("%s: %s", r.from.Place, badValue(r.literal, err))
	case !inUse(r.literal), err == nil && sameFile(r.literal, meant):
		return meant, nil
	case err != nil:
		return "", Usagef("%s: %q holds data, but the value does not name it; nothing was changed. Give its full "+
			"path, in the configuration file as it is quoted here", r.from.Place, Absolute(r.literal))
	case inUse(meant):
		return "", Usagef("%s: both %q and %q hold data; nothing was changed. Give the full path of the right one, "+
			"and move the other away", r.from.Place, Absolute(r.literal), Absolute(meant))
	}
	return "", Usagef("%s: %q holds data, but the value means %q; nothing was changed. Move the data there while "+
		"nothing uses it, or give its full path, in the configuration file as it is quoted here",
		r.from.Place, Absolute(r.literal), Absolute(meant))
}

func sameFile(a, b string) bool {
	x, errA := os.Stat(a)
	y, errB := os.Stat(b)
	return errA == nil && errB == nil && os.SameFile(x, y)
}

var pathArgument = regexp.MustCompile(`^\[?(DIR|FILE|PATH)\b`)

// settleArguments settles, in place, the arguments that the usage line calls DIR, FILE or PATH.
func settleArguments(cmd *cobra.Command, args []string) (err error) {
	names := slices.DeleteFunc(strings.Fields(cmd.Use)[1:], func(s string) bool { return s == "...]" })
	for i := 0; i < len(args) && len(names) > 0 && err == nil; i++ {
		if name := pathArgument.FindStringSubmatch(names[min(i, len(names)-1)]); name != nil {
			args[i], err = SettleArgument(name[1], args[i])
		}
	}
	return err
}

// SettleArgument settles a path among the arguments. A command needs it only if its usage line has
// another name at that place.
func SettleArgument(name, typed string) (string, error) {
	return SettlePath("", reading{typed, input.Unquote(typed), source{FromFlag, name}})
}

// clusterPlace is where the metadata of a cluster is.
type clusterPlace struct{ store, root string }

// settleCluster returns the place that a store and a root mean. It refuses if the literal place
// holds a cluster. The two count together, because either can lead to another cluster.
func settleCluster(store, root reading) (clusterPlace, error) {
	literal := clusterPlace{store.literal, root.literal}
	meant := clusterPlace{store.meant, strings.Trim(root.meant, "/")}
	if literal == meant || CheckStoreURL(literal.store) != nil ||
		literal.root != "" && objstore.CheckKey(literal.root) != nil {
		return meant, nil
	}
	where := OrElse(literal.store != meant.store, store.from.Place, root.from.Place)
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	inLiteral, err := literal.holdsCluster(ctx, meant)
	switch {
	case err != nil:
		return meant, fmt.Errorf("%s: cannot tell whether the cluster is at %v or at %v; remove the quotes, "+
			"spaces or comment, or try again: %w", where, literal, meant, err)
	case inLiteral:
		return meant, refuseLiteralCluster(where, literal, meant)
	}
	return meant, nil
}

func refuseLiteralCluster(where string, literal, meant clusterPlace) error {
	return Usagef("%s: %v holds a cluster, but the value means %v; nothing was changed. For the first, put the "+
		"value in double quotes in the configuration file; for the second, remove the quotes, spaces or comment",
		where, literal, meant)
}

func (p clusterPlace) String() string {
	if p.store == "" { // the nodes have it
		return fmt.Sprintf("root %q", p.root)
	}
	store := OrElse(strings.HasPrefix(p.store, "file:"), p.store, BareURL(p.store))
	return fmt.Sprintf("store %q", store) + OrElse(p.root != "", fmt.Sprintf(", root %q", p.root), "")
}

// holdsCluster changes nothing. If only the directory differs from the other reading, it counts as
// soon as it is a store.
func (p clusterPlace) holdsCluster(ctx context.Context, other clusterPlace) (bool, error) {
	if u, err := url.Parse(p.store); err == nil && u.Scheme == "file" {
		if there, err := localdir.Exists(u.Path); !there || p.root == other.root {
			return there, err
		}
	}
	store, err := objstore.Open(ctx, p.store)
	if err == nil {
		defer func() { _ = store.Close() }() // it was only read
		_, err = store.Head(ctx, strings.TrimPrefix(p.root+"/cluster.json", "/"))
	}
	if errors.Is(err, objstore.ErrNotFound) || errors.Is(err, objstore.ErrInvalid) {
		return false, nil
	}
	return err == nil, err
}

// settle gives each path, store and root the value that it means. The configuration may be nil.
func settle(cmd *cobra.Command, c *config) (err error) {
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		if err != nil || f.Name == ConfigName || IsAlias(f) || f.Value.Type() != "string" {
			return
		}
		switch r := c.readingOf(cmd, f); {
		case IsPath(f):
			if r.meant, err = SettlePath(f.Name, r); err == nil && r.meant != f.Value.String() {
				err = f.Value.Set(r.meant)
			}
		case strings.HasSuffix(f.Name, "audience") && r.literal != r.meant && r.from.Rank != FromFlag &&
			r.literal != f.DefValue && input.Trim(r.literal) != "":
			// Tokens that are in use may carry the literal name, and nothing here can tell.
			err = Usagef("%s: the audience may be %q or %q; write the one that the tokens have in double quotes in "+
				"the configuration file", r.from.Place, r.literal, r.meant)
		}
	})
	store := cmd.Flags().Lookup("store")
	root := cmd.Flags().Lookup("root")
	if err != nil || store == nil || root == nil {
		return err
	}
	storeReading := c.readingOf(cmd, store)
	rootReading := c.readingOf(cmd, root)
	if SourceOf(cmd, "nodes").Rank > storeReading.from.Rank || storeReading.meant == "" {
		mark(root, literalMark, rootReading.literal) // only the nodes can tell; see Connection.Connect
		return root.Value.Set(strings.Trim(rootReading.meant, "/"))
	}
	p, err := settleCluster(storeReading, rootReading)
	return errors.Join(err, store.Value.Set(p.store), root.Value.Set(p.root))
}

// readingOf returns both readings of a flag that ApplySettings has filled in.
func (c *config) readingOf(cmd *cobra.Command, f *pflag.Flag) reading {
	value := f.Value.String()
	from := SourceOf(cmd, f.Name)
	if KeyOf(f) == "" || from.Rank == FromFlag {
		return reading{value, input.Unquote(value), source{FromFlag, "--" + f.Name}}
	}
	return c.Reading(KeyOf(f), f.DefValue)
}

// These entries of a CA directory let a flag tell it from a credentials directory.
const (
	CAKeyFile = "ca.key"
	AdminDir  = "admin"
)

// Exists reports whether the joined path exists.
func Exists(parts ...string) bool {
	_, err := os.Stat(filepath.Join(parts...))
	return err == nil
}

// FileIn returns path, or the named file inside it if path is a directory.
func FileIn(path, name string) string {
	if st, err := os.Stat(path); err == nil && st.IsDir() {
		return filepath.Join(path, name)
	}
	return path
}

// DevStore is the object store in the directory of a development cluster.
const DevStore = "store"

// Absolute returns the absolute path of dir for use in messages. On failure, it returns dir
// unchanged.
func Absolute(dir string) string {
	if abs, err := filepath.Abs(dir); err == nil {
		return abs
	}
	return dir
}
