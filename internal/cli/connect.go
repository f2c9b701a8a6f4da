package cli

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"net/url"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/objstore/localdir"
)

const (
	// DefaultListen is the default address of a node, and of the first node of 'btrlog dev'.
	DefaultListen = "127.0.0.1:4460"
	// DefaultKafka is the default address of a gateway.
	DefaultKafka = "127.0.0.1:9092"

	EnvStore = "BTRLOG_STORE" // sets --store
	envNodes = "BTRLOG_NODES"
	EnvRoot  = "BTRLOG_ROOT" // sets --root
)

// Connection holds the flags that select the cluster and identify the user.
type Connection struct {
	Login
	Store   string
	Nodes   []string
	root    string
	Timeout time.Duration
	Verbose bool
	KeyFile string
	zone    string
	direct  bool
	// AcceptLag is as in btrlog.Config.
	AcceptLag bool
	// Lag is the maximum listing lag of the object store. If it is 0, the store or the nodes supply
	// the value. Only 'log recover' and 'cluster restore' have a flag for it.
	Lag time.Duration
	// Logger replaces the client's default logger, if it is not nil.
	Logger *slog.Logger
	// LogOf, if not nil, returns the log that a command works on, or "". With several contexts, the
	// command then runs in that log's home.
	LogOf func(*cobra.Command) string
}

// Flags defines the flags that select a cluster.
func (c *Connection) Flags(cmd *cobra.Command) {
	f := cmd.PersistentFlags()
	ContextFlag(f)
	f.StringVar(&c.Store, "store",
		"", "the cluster's object store, as a URL such as file:///var/lib/btrlog/store (environment: "+EnvStore+")")
	f.StringSliceVar(&c.Nodes, "nodes", nil,
		"comma-separated node addresses (host:port) for access to the object store; "+
			"one reachable node is enough (environment: "+
			envNodes+"; default "+DefaultListen+")")
	f.StringVar(&c.root, "root", "", "prefix of the cluster's keys in the store (environment: "+EnvRoot+")")
	f.StringVar(&c.KeyFile, "key-file", "",
		"encrypt and decrypt records with the keys in this `file`; see 'btrlog key' (environment: BTRLOG_KEY_FILE)")
	f.StringVar(&c.zone, "zone", "",
		"this program's zone; records then cross into each other zone only once (environment: BTRLOG_ZONE)")
	f.BoolVar(&c.direct, "no-forwarding", false, "send to every node directly, even with --zone")
	f.BoolVar(&c.AcceptLag, "accept-lag", false,
		"read a mirror's copy to its end even if it is not following, or is more than a minute behind")
	c.Login.Flags(f)
	f.DurationVar(&c.Timeout, "timeout", 10*time.Second,
		"maximum wait for a reply, or for progress in a long operation")
	f.BoolVarP(&c.Verbose, "verbose", "v", false, "show the client's log messages on standard error")
	Configurable(f, "")
}

// Config builds a client configuration from the settings. If both --store and --nodes are set, the
// one whose source (flag, environment or file) has the higher precedence wins. Setting both in the
// same source is ambiguous and is an error.
func (c *Connection) Config(cmd *cobra.Command) (btrlog.Config, error) {
	cfg, err := c.clientConfig(cmd)
	if err != nil {
		return cfg, err
	}
	if severalContexts(cmd) != nil {
		return cfg, needsOneCluster(cmd, severalContexts(cmd))
	}
	cfg.StoreURL = c.Store
	cfg.Nodes = c.Nodes
	cfg.Root = c.root
	cfg.Credentials = c.Credentials
	switch store, nodes := SourceOf(cmd, "store"), SourceOf(cmd, "nodes"); {
	case store.Rank == FromDefault && nodes.Rank == FromDefault:
		cfg.Nodes = []string{DefaultListen}
	case store.Rank > nodes.Rank:
		cfg.Nodes = nil
	case nodes.Rank > store.Rank:
		cfg.StoreURL = ""
	case store.Rank == fromEnv:
		return cfg, Usagef("%s and %s are set; unset one, or select the cluster with a flag", EnvStore, envNodes)
	default:
		return cfg, Usagef("%s and %s are given; use only one of them", named("store", store), named("nodes", nodes))
	}
	if cfg.StoreURL != "" {
		if err := CheckStoreURL(cfg.StoreURL); err != nil {
			return cfg, err
		}
	}
	for _, n := range cfg.Nodes {
		if err := CheckHostPort(n); err != nil {
			return cfg, &usageError{err}
		}
	}
	if cfg.StoreURL == "" && len(cfg.Nodes) == 0 {
		return cfg, Usagef("--store or --nodes is empty")
	}
	return cfg, c.Load()
}

// clientConfig returns the part of a configuration that is the same for every cluster.
func (c *Connection) clientConfig(cmd *cobra.Command) (btrlog.Config, error) {
	cfg := btrlog.Config{Timeout: c.Timeout, ListingLag: c.Lag, Zone: c.zone, NoForwarding: c.direct,
		AcceptLag: c.AcceptLag, Logger: cmp.Or(c.Logger, logger(cmd, c.Verbose))}
	if c.Timeout <= 0 {
		return cfg, Usagef("--timeout is %v; it must be positive", c.Timeout)
	}
	return cfg, nil
}

// Given returns the connection flags that were given on the command line, and any of the extra
// flags that are set. A suggested command needs them to reach the same cluster as the same user.
func (c *Connection) Given(cmd *cobra.Command, extra ...string) (words []string) {
	shared := []string{ConfigName, ContextName, "store", "nodes", "root", "credentials", "token-file", "key-file"}
	for _, flag := range append(shared, extra...) {
		f := cmd.Flag(flag)
		if f.Changed && (KeyOf(f) == "" || SourceOf(cmd, flag).Rank == FromFlag) {
			value := OrElse(flag == "nodes", strings.Join(c.Nodes, ","), redacted(flag, f.Value.String()))
			if flag == ContextName {
				value = strings.Join(listOf(f).GetSlice(), ",")
			}
			words = append(words, "--"+flag, value)
		}
	}
	return words
}

// named formats a setting and its source for an error message.
func named(key string, s source) string {
	if s.Rank == fromFile {
		return key + " (" + s.Place + ")"
	}
	return s.Place
}

// CheckStoreURL returns a usage error for an invalid object store URL. The error quotes only file
// paths, because other URLs may contain credentials.
func CheckStoreURL(raw string) error {
	u, err := url.Parse(raw)
	switch {
	case err != nil:
		return Usagef("the store's URL is malformed; write for example file:///var/lib/btrlog/store")
	case u.Scheme == "":
		return Usagef("the store %q is not a URL; write it as file://%s", raw, Absolute(raw))
	case otherNames[u.Scheme] != "":
		return Usagef("the scheme %s:// is written %s:// here; %s", u.Scheme, otherNames[u.Scheme], storeForms)
	case clouds[u.Scheme].form != "" && u.Host == "":
		return Usagef("the store's URL names no %s; write %s", clouds[u.Scheme].bucket, clouds[u.Scheme].form)
	case LeftOut[u.Scheme] != "":
		return Usagef("this program was built without the backend for %s:// (build tag %s); %s",
			u.Scheme, LeftOut[u.Scheme], storeForms)
	case u.Scheme == "http", u.Scheme == "https", clouds[u.Scheme].form != "", OtherBackends[u.Scheme]:
		return nil // the backends validate the rest
	case u.Scheme != "file":
		return Usagef("there is no backend for scheme %q; %s", u.Scheme, storeForms)
	case u.Opaque != "", u.Host != "" && u.Host != "localhost":
		return Usagef("the store %q names the host %q; a directory is written with three slashes, "+
			"this one as file://%s", raw, u.Host, Absolute(u.Host+u.Path+u.Opaque))
	case u.RawQuery != "" || u.Fragment != "":
		return Usagef("the store %q has something after the path; write file:///absolute/path alone", raw)
	case u.Path == "":
		return Usagef("the store %q has no path; write file:///absolute/path", raw)
	}
	return nil
}

// Connect opens a client. The caller closes it.
func (c *Connection) Connect(ctx context.Context, cmd *cobra.Command) (*btrlog.Client, error) {
	if severalContexts(cmd) != nil {
		return c.connectSeveral(ctx, cmd)
	}
	cfg, err := c.Config(cmd)
	if err != nil {
		return nil, err
	}
	if err := CheckStoreExists(cfg.StoreURL); err != nil {
		return nil, err
	}
	if c.KeyFile != "" {
		if cfg.Keys, err = btrlog.LoadKeyRing(c.KeyFile); err != nil {
			return nil, err
		}
	}
	client, err := btrlog.Connect(ctx, cfg)
	if literal := cmd.Flag("root").Annotations[literalMark]; err != nil && ctx.Err() == nil &&
		len(literal) == 1 && literal[0] != cfg.Root && objstore.CheckKey(literal[0]) == nil {
		meant := clusterPlace{root: cfg.Root}
		cfg.Root = literal[0]
		if other, otherErr := btrlog.Connect(ctx, cfg); otherErr == nil {
			_ = other.Close() // it has only connected
			where := cmp.Or(SourceOf(cmd, "root").Place, "--root")
			return nil, refuseLiteralCluster(where, clusterPlace{root: cfg.Root}, meant)
		}
	}
	if len(cfg.Nodes) > 0 && errors.Is(err, btrlog.ErrUnavailable) && ctx.Err() == nil {
		err = &hinted{err, c.adviceOnNodes(ctx, cfg.Nodes, err)}
	}
	return client, err
}

// CheckStoreExists rejects the URL of a local directory that holds no store. Opening that URL would
// create an empty store, so a typo or an unmounted file system would look like an empty cluster.
func CheckStoreExists(rawURL string) error {
	u, err := url.Parse(rawURL)
	if err != nil || u.Scheme != "file" {
		return nil // the store's own error is better
	}
	if there, err := localdir.Exists(u.Path); err == nil && !there {
		if names, err := os.ReadDir(u.Path); err == nil && len(names) > 0 {
			return nil // the directory holds other files; the store will report that
		}
		return &hinted{
			fmt.Errorf("there is no object store in %s", u.Path),
			"is the path right, and its file system mounted? The first node of a cluster creates the store",
		}
	}
	return nil
}

// InfoFor calls client.Info and attributes any error to op, the operation that the user requested.
func InfoFor(ctx context.Context, client *btrlog.Client, op, name string) (btrlog.LogInfo, error) {
	info, err := client.Info(ctx, name)
	var e *btrlog.Error
	if errors.As(err, &e) {
		named := *e
		named.Op = op
		return info, &named
	}
	return info, err
}

// With returns a cobra run function that connects to the cluster and calls f with the client.
func (c *Connection) With(
	f func(ctx context.Context, cmd *cobra.Command, client *btrlog.Client, args []string) error,
) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) (err error) {
		ctx := cmd.Context()
		client, err := c.Connect(ctx, cmd)
		if err != nil {
			return Interrupted(ctx, err)
		}
		defer client.Close() // only closing the store can fail, which does not affect the result
		return Interrupted(ctx, c.explainMissing(cmd, client, f(ctx, cmd, client, args)))
	}
}

// WithCatalog is like with, but f also gets the cluster's metadata.
func (c *Connection) WithCatalog(
	f func(ctx context.Context, cmd *cobra.Command, client *btrlog.Client, cat *meta.Catalog) error,
) func(*cobra.Command, []string) error {
	return c.With(func(ctx context.Context, cmd *cobra.Command, client *btrlog.Client, _ []string) error {
		cat, err := OpenCatalog(client)
		if err != nil {
			return err
		}
		err = f(ctx, cmd, client, cat)
		if e := (*objstore.Error)(nil); errors.Is(err, btrlog.ErrDenied) && errors.As(err, &e) {
			return e.Err // the node's reason; the layers above it call the store unavailable
		}
		return err
	})
}

// Interrupted replaces err with "interrupted" if a signal ended the command. The client would
// report a cancelled context, which means little to the user.
func Interrupted(ctx context.Context, err error) error {
	if err != nil && ctx.Err() != nil && !hasOutcome(err) {
		return &hinted{ErrInterrupted, ""}
	}
	return err
}

// logger returns the client's logger. Without verbose it shows only the progress on a slow store,
// because the one-line error is enough.
func logger(cmd *cobra.Command, verbose bool) *slog.Logger {
	if !verbose {
		return slog.New(slowStoreHandler{out: cmd.ErrOrStderr()})
	}
	return slog.New(slog.NewTextHandler(cmd.ErrOrStderr(), &slog.HandlerOptions{Level: slog.LevelDebug}))
}

// DaemonLogger returns the logger of a command that keeps running.
func DaemonLogger(cmd *cobra.Command, verbose, json bool, level slog.Level) *slog.Logger {
	if verbose {
		level = slog.LevelDebug
	}
	out := SpoolErrors(cmd, json)
	if json {
		return slog.New(slog.NewJSONHandler(out, &slog.HandlerOptions{Level: level}))
	}
	return slog.New(slog.NewTextHandler(out, &slog.HandlerOptions{Level: level}))
}

// ReplyTimeout caps the wait for one node's reply, even if --timeout is longer.
const ReplyTimeout = 5 * time.Second

// DamagedMetadata reports whether err means that one log's metadata is permanently unreadable.
func DamagedMetadata(err error) bool {
	var e *btrlog.Error
	return errors.As(err, &e) && e.Log != "" && !e.Retryable && !errors.Is(err, btrlog.ErrClosed)
}

// HTTPAddress falls back to the node's UDP address, which has the same port number.
func HTTPAddress(n btrlog.NodeInfo) string { return cmp.Or(n.HTTP, n.UDP) }

// OpenCatalog returns the cluster's metadata. It is valid until the client is closed.
func OpenCatalog(client *btrlog.Client) (*meta.Catalog, error) {
	store, prefix := client.ObjectStore()
	return meta.New(store, meta.Config{
		Root: strings.TrimSuffix(prefix, "/"), Now: time.Now, Random: Random64, Sleep: retry.Sleep, Ahead: 128,
	})
}

// Random64 returns a random number.
func Random64() uint64 {
	var b [8]byte
	rand.Read(b[:]) // never fails: the program ends instead
	return binary.LittleEndian.Uint64(b[:])
}

// CompleteName completes the name of an existing log. It gives up quickly if the cluster is
// unreachable. It must read each matching record, because a deleted log leaves a tombstone under
// the same key. The listing alone would offer the names of deleted logs.
func (c *Connection) CompleteName(
	cmd *cobra.Command, args []string, begin string,
) ([]string, cobra.ShellCompDirective) {
	const none = cobra.ShellCompDirectiveNoFileComp
	if len(args) > 0 {
		return nil, none
	}
	ctx, cancel := context.WithTimeout(cmd.Context(), 2*time.Second)
	defer cancel()
	if ApplySettings(cmd) != nil { // cobra skips the pre-run hook during completion
		return nil, none
	}
	client, err := c.Connect(ctx, cmd)
	if err != nil {
		return nil, none
	}
	defer client.Close() // nothing depends on its error
	var names []string
	for info, err := range client.Logs(ctx, begin) {
		if err == nil {
			names = append(names, info.Name)
		}
	}
	return names, none
}
