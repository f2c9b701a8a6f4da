package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/url"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/objstore/localdir"
)

const (
	// defaultListen is the default address of a node, and of the first node of 'btrlog dev'.
	defaultListen = "127.0.0.1:4460"

	envStore = "BTRLOG_STORE"
	envNodes = "BTRLOG_NODES"
	envRoot  = "BTRLOG_ROOT"
)

// connection holds the flags that select the cluster and identify the user.
type connection struct {
	login
	store   string
	nodes   []string
	root    string
	timeout time.Duration
	verbose bool
	keyFile string
	zone    string
	direct  bool
	// lag is the maximum listing lag of the object store. If it is 0, the store or the nodes supply
	// the value. Only 'log recover' has a flag for it.
	lag time.Duration
	// logger replaces the client's default logger, if it is not nil.
	logger *slog.Logger
}

func (c *connection) flags(cmd *cobra.Command) {
	f := cmd.PersistentFlags()
	f.StringVar(&c.store, "store",
		"", "the cluster's object store, as a URL such as file:///var/lib/btrlog/store (environment: "+envStore+")")
	f.StringSliceVar(&c.nodes, "nodes", nil,
		"comma-separated node addresses (host:port) for access to the object store; "+
			"one reachable node is enough (environment: "+
			envNodes+"; default "+defaultListen+")")
	f.StringVar(&c.root, "root", "", "prefix of the cluster's keys in the store (environment: "+envRoot+")")
	f.StringVar(&c.keyFile, "key-file", "",
		"encrypt and decrypt records with the keys in this `file`; see 'btrlog key' (environment: BTRLOG_KEY_FILE)")
	f.StringVar(&c.zone, "zone", "",
		"this program's zone; records then cross into each other zone only once (environment: BTRLOG_ZONE)")
	f.BoolVar(&c.direct, "no-forwarding", false, "send to every node directly, even with --zone")
	c.login.flags(f)
	f.DurationVar(&c.timeout, "timeout", 10*time.Second,
		"maximum wait for a reply, or for progress in a long operation")
	f.BoolVarP(&c.verbose, "verbose", "v", false, "show the client's log messages on standard error")
	configurable(f, "")
}

// config builds a client configuration from the settings. If both --store and --nodes are set, the
// one whose source (flag, environment or file) has the higher precedence wins. Setting both in the
// same source is ambiguous and is an error.
func (c *connection) config(cmd *cobra.Command) (btrlog.Config, error) {
	cfg := btrlog.Config{StoreURL: c.store, Nodes: c.nodes, Root: c.root, Timeout: c.timeout, ListingLag: c.lag,
		Zone: c.zone, NoForwarding: c.direct, Credentials: c.credentials,
		Logger: cmp.Or(c.logger, logger(cmd, c.verbose))}
	if c.timeout <= 0 {
		return cfg, usagef("--timeout is %v; it must be positive", c.timeout)
	}
	switch store, nodes := sourceOf(cmd, "store"), sourceOf(cmd, "nodes"); {
	case store.rank == fromDefault && nodes.rank == fromDefault:
		cfg.Nodes = []string{defaultListen}
	case store.rank > nodes.rank:
		cfg.Nodes = nil
	case nodes.rank > store.rank:
		cfg.StoreURL = ""
	case store.rank == fromEnv:
		return cfg, usagef("%s and %s are set; unset one, or select the cluster with a flag", envStore, envNodes)
	default:
		return cfg, usagef("%s and %s are given; use only one of them", named("store", store), named("nodes", nodes))
	}
	if cfg.StoreURL != "" {
		if err := checkStoreURL(cfg.StoreURL); err != nil {
			return cfg, err
		}
	}
	for _, n := range cfg.Nodes {
		if err := checkHostPort(n); err != nil {
			return cfg, &usageError{err}
		}
	}
	if cfg.StoreURL == "" && len(cfg.Nodes) == 0 {
		return cfg, usagef("--store or --nodes is empty")
	}
	return cfg, c.load()
}

// given returns the connection flags that were given on the command line, and any of the extra
// flags that are set. A suggested command needs them to reach the same cluster as the same user.
func (c *connection) given(cmd *cobra.Command, extra ...string) (words []string) {
	shared := []string{configName, "store", "nodes", "root", "credentials", "token-file", "key-file"}
	for _, flag := range append(shared, extra...) {
		f := cmd.Flag(flag)
		if f.Changed && (keyOf(f) == "" || sourceOf(cmd, flag).rank == fromFlag) {
			value := orElse(flag == "nodes", strings.Join(c.nodes, ","), redacted(flag, f.Value.String()))
			words = append(words, "--"+flag, value)
		}
	}
	return words
}

// named formats a setting and its source for an error message.
func named(key string, s source) string {
	if s.rank == fromFile {
		return key + " (" + s.place + ")"
	}
	return s.place
}

// checkStoreURL returns a usage error for an invalid object store URL. The error quotes only file
// paths, because other URLs may contain credentials.
func checkStoreURL(raw string) error {
	u, err := url.Parse(raw)
	switch {
	case err != nil:
		return usagef("the store's URL is malformed; write for example file:///var/lib/btrlog/store")
	case u.Scheme == "":
		return usagef("the store %q is not a URL; write it as file://%s", raw, absolute(raw))
	case otherNames[u.Scheme] != "":
		return usagef("the scheme %s:// is written %s:// here; %s", u.Scheme, otherNames[u.Scheme], storeForms)
	case clouds[u.Scheme].form != "" && u.Host == "":
		return usagef("the store's URL names no %s; write %s", clouds[u.Scheme].bucket, clouds[u.Scheme].form)
	case leftOut[u.Scheme] != "":
		return usagef("this program was built without the backend for %s:// (build tag %s); %s",
			u.Scheme, leftOut[u.Scheme], storeForms)
	case u.Scheme == "http", u.Scheme == "https", clouds[u.Scheme].form != "":
		return nil // the backends validate the rest
	case u.Scheme != "file":
		return usagef("there is no backend for scheme %q; %s", u.Scheme, storeForms)
	case u.Opaque != "", u.Host != "" && u.Host != "localhost":
		return usagef("the store %q names the host %q; a directory is written with three slashes, "+
			"this one as file://%s", raw, u.Host, absolute(u.Host+u.Path+u.Opaque))
	case u.RawQuery != "" || u.Fragment != "":
		return usagef("the store %q has something after the path; write file:///absolute/path alone", raw)
	case u.Path == "":
		return usagef("the store %q has no path; write file:///absolute/path", raw)
	}
	return nil
}

// connect opens a client. The caller closes it.
func (c *connection) connect(ctx context.Context, cmd *cobra.Command) (*btrlog.Client, error) {
	cfg, err := c.config(cmd)
	if err != nil {
		return nil, err
	}
	if err := checkStoreExists(cfg.StoreURL); err != nil {
		return nil, err
	}
	if c.keyFile != "" {
		if cfg.Keys, err = btrlog.LoadKeyRing(c.keyFile); err != nil {
			return nil, err
		}
	}
	client, err := btrlog.Connect(ctx, cfg)
	if literal := cmd.Flag("root").Annotations[literalMark]; err != nil && ctx.Err() == nil &&
		len(literal) == 1 && literal[0] != cfg.Root && objstore.CheckKey(literal[0]) == nil {
		cfg.Root = literal[0]
		if other, otherErr := btrlog.Connect(ctx, cfg); otherErr == nil {
			warn(cmd, "using root %q, which holds the cluster, although the value seems to mean %q", cfg.Root, c.root)
			c.root = cfg.Root
			return other, nil
		}
	}
	if len(cfg.Nodes) > 0 && errors.Is(err, btrlog.ErrUnavailable) {
		hint := "is the cluster running? 'btrlog dev' starts one; --nodes or --store selects another"
		if strings.Contains(err.Error(), "http2: ") {
			hint = "the server at that address is not a log node; --nodes or --store selects the cluster"
		}
		err = &hinted{err, hint}
	}
	return client, err
}

// checkStoreExists rejects the URL of a local directory that holds no store. Opening that URL would
// create an empty store, so a typo or an unmounted file system would look like an empty cluster.
func checkStoreExists(rawURL string) error {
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

// infoFor calls client.Info and attributes any error to op, the operation that the user requested.
func infoFor(ctx context.Context, client *btrlog.Client, op, name string) (btrlog.LogInfo, error) {
	info, err := client.Info(ctx, name)
	var e *btrlog.Error
	if errors.As(err, &e) {
		named := *e
		named.Op = op
		return info, &named
	}
	return info, err
}

// with returns a cobra run function that connects to the cluster and calls f with the client.
func (c *connection) with(
	f func(ctx context.Context, cmd *cobra.Command, client *btrlog.Client, args []string) error,
) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) (err error) {
		ctx := cmd.Context()
		client, err := c.connect(ctx, cmd)
		if err != nil {
			return interrupted(ctx, err)
		}
		defer client.Close() // only closing the store can fail, which does not affect the result
		return interrupted(ctx, f(ctx, cmd, client, args))
	}
}

// withCatalog is like with, but f also gets the cluster's metadata.
func (c *connection) withCatalog(
	f func(ctx context.Context, cmd *cobra.Command, client *btrlog.Client, cat *meta.Catalog) error,
) func(*cobra.Command, []string) error {
	return c.with(func(ctx context.Context, cmd *cobra.Command, client *btrlog.Client, _ []string) error {
		cat, err := openCatalog(client)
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

// interrupted replaces err with "interrupted" if a signal ended the command. The client would
// report a cancelled context, which means little to the user.
func interrupted(ctx context.Context, err error) error {
	if err != nil && ctx.Err() != nil && !hasOutcome(err) {
		return &hinted{errInterrupted, ""}
	}
	return err
}

// logger returns the client's logger. Without verbose it discards everything, because the one-line
// error is enough.
func logger(cmd *cobra.Command, verbose bool) *slog.Logger {
	if !verbose {
		return slog.New(slog.DiscardHandler)
	}
	return slog.New(slog.NewTextHandler(cmd.ErrOrStderr(), &slog.HandlerOptions{Level: slog.LevelDebug}))
}

// daemonLogger returns the logger of a command that keeps running.
func daemonLogger(cmd *cobra.Command, verbose, json bool, level slog.Level) *slog.Logger {
	if verbose {
		level = slog.LevelDebug
	}
	if json {
		return slog.New(slog.NewJSONHandler(cmd.ErrOrStderr(), &slog.HandlerOptions{Level: level}))
	}
	return slog.New(slog.NewTextHandler(cmd.ErrOrStderr(), &slog.HandlerOptions{Level: level}))
}
