// Package watchcmd implements the commands that watch a cluster and find faults: dashboard, top,
// events, doctor and debug.
package watchcmd

import (
	"context"
	"crypto/rand"
	"crypto/subtle"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"iter"
	"log"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"path"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/hostguard"
	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/cli"
	"github.com/btrlog/btrlog/internal/cli/admin"
	"github.com/btrlog/btrlog/internal/network/lifesign"
	"github.com/btrlog/btrlog/internal/node"
	"github.com/btrlog/btrlog/internal/ops/dashboard"
	"github.com/btrlog/btrlog/objstore/httpstore"
)

const dashboardLong = `Open the cluster's dashboard to a browser on this machine. Every node serves the dashboard
at /dashboard/, but a browser cannot easily present your credentials to a secure cluster.
This command listens on a loopback address, and passes the browser's requests to a node
with your credentials. They must allow the monitor operation. If that node stops or
hangs, the command uses another.

The printed URL contains a random secret, which keeps out other users of this machine and
other web pages. The command passes on only GET requests for the dashboard, so the URL
cannot be used to read records or to change the cluster.`

// viewer fetches the dashboard's paths from whichever node answers. It needs no metadata unless the
// cluster is selected by --store, so it also works while the object store is down.
type viewer struct {
	transport http.RoundTripper
	timeout   time.Duration // for one node to begin its reply

	mu        sync.Mutex
	addresses []string // a node that serves moves to the front, and one that fails to the end
}

const (
	// maxViewerWait bounds the wait for one node. A node needs less, even if the other nodes hang.
	// The page waits longer than this and headStart together, so that it learns the outcome.
	maxViewerWait = 6 * time.Second
	// headStart is how long a node may be silent before the others are asked too.
	headStart = time.Second
)

func newViewer(ctx context.Context, c *cli.Connection, cmd *cobra.Command) (*viewer, error) {
	cfg, err := c.Config(cmd)
	if err != nil {
		return nil, err
	}
	v := &viewer{addresses: slices.Clone(cfg.Nodes), timeout: min(c.Timeout, maxViewerWait)}
	base := &http.Transport{DialContext: new(httpstore.Dialer).DialContext}
	lifesign.Require(base)
	if v.transport = base; c.Files != nil {
		v.transport = auth.NewTransport(c.Files, base)
	}
	if len(v.addresses) > 0 {
		return v, nil
	}
	client, err := c.Connect(ctx, cmd)
	if err != nil {
		return nil, err
	}
	defer client.Close() // only closing the store can fail, which does not affect the result
	nodes, err := client.Nodes(ctx)
	for _, n := range nodes {
		if n.State != "retired" {
			v.learn(cli.HTTPAddress(n))
		}
	}
	if err == nil && len(v.addresses) == 0 {
		err = errors.New("the cluster has no nodes")
	}
	return v, err
}

// learn adds nodes to fall back on.
func (v *viewer) learn(addresses ...string) {
	v.mu.Lock()
	defer v.mu.Unlock()
	for _, a := range addresses {
		if a != "" && !slices.Contains(v.addresses, a) {
			v.addresses = append(v.addresses, a)
		}
	}
}

// RoundTrip sends a GET request to the nodes in turn, until one serves or refuses it. It ignores
// the host in the request's URL.
func (v *viewer) RoundTrip(r *http.Request) (resp *http.Response, cause error) {
	for address, err := range v.candidates(r) {
		if err == nil {
			resp, err = v.try(r, address)
		}
		if r.Context().Err() != nil {
			return resp, err
		}
		v.reorder(address, err)
		switch {
		case err == nil:
			return resp, nil
		case lacksMetadata(err) && lacksMetadata(cause):
			return nil, cause // two nodes agree, and each further one may wait for the store again
		case lacksMetadata(err):
			cause = err
		case lacksMetadata(cause):
		case cause == nil || errors.Is(err, errSilent) && !errors.Is(cause, errSilent):
			cause = fmt.Errorf("%s: %w", address, err)
		}
	}
	return nil, cause
}

// reorder notes the outcome of a request to a node.
func (v *viewer) reorder(address string, outcome error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	others := slices.DeleteFunc(v.addresses, func(a string) bool { return a == address })
	v.addresses = slices.Insert(others, cli.OrElse(outcome == nil, 0, len(others)), address)
}

// candidates yields each node's address with the result of vet. A real request may rightly take
// seconds, so only the quick question of vet can tell in time that a node hangs. The nodes are
// asked in turn until one is slow, and then all at once.
func (v *viewer) candidates(r *http.Request) iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		v.mu.Lock()
		addresses := slices.Clone(v.addresses)
		v.mu.Unlock()
		ctx, cancel := context.WithCancel(r.Context())
		defer cancel()
		type result struct {
			address string
			err     error
		}
		results, asked := make(chan result, len(addresses)), 0
		askUpTo := func(count int) {
			for ; asked < count; asked++ {
				address := addresses[asked]
				go func() { results <- result{address, v.vet(r.WithContext(ctx), address)} }()
			}
		}
		for done := 0; done < len(addresses); {
			askUpTo(done + 1)
			select {
			case got := <-results:
				if !yield(got.address, got.err) {
					return
				}
				done++
			case <-time.After(headStart):
				askUpTo(len(addresses))
			}
		}
	}
}

// vet refuses a node of an unsupported release. Any other fault but silence is left to the request
// that follows, which explains it.
func (v *viewer) vet(r *http.Request, address string) error {
	question := r.Clone(r.Context())
	question.URL, question.Header = &url.URL{Path: node.IdentityPath}, http.Header{}
	resp, err := v.try(question, address)
	if errors.Is(err, errSilent) {
		return err
	}
	if err != nil {
		return nil
	}
	defer resp.Body.Close()
	var id node.Identity
	if json.NewDecoder(io.LimitReader(resp.Body, 64<<10)).Decode(&id) != nil || id.Node == "" {
		return nil
	}
	return admin.CheckRelease(&id)
}

var errSilent = errors.New("no answer")

// noMetadataError is the reply of a node that works, but cannot read a log's metadata.
type noMetadataError struct{ error }

func lacksMetadata(err error) bool { return errors.As(err, new(noMetadataError)) }

func (v *viewer) try(r *http.Request, address string) (*http.Response, error) {
	ctx, cancel := context.WithCancel(r.Context()) // it also ends with the request
	timer := time.AfterFunc(v.timeout, cancel)
	out := r.Clone(ctx)
	out.URL.Scheme, out.URL.Host, out.Host = "http", address, address
	resp, err := v.transport.RoundTrip(out)
	if !timer.Stop() {
		if err == nil {
			resp.Body.Close()
		}
		return nil, fmt.Errorf("%w within %v", errSilent, v.timeout)
	}
	if err != nil || resp.StatusCode == http.StatusOK || resp.StatusCode == http.StatusForbidden {
		return resp, err
	}
	defer resp.Body.Close()
	text, _ := io.ReadAll(io.LimitReader(resp.Body, 512)) // only for the message
	why := cli.Printable(strings.TrimSpace(string(text)))
	if resp.StatusCode == dashboard.StatusNoMetadata {
		return nil, noMetadataError{errors.New(why)}
	}
	return nil, fmt.Errorf("%s: %s", resp.Status, why)
}

// get decodes the JSON at a path.
func (v *viewer) get(ctx context.Context, path string, into any) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://node"+path, nil)
	if err != nil {
		return err
	}
	resp, err := v.RoundTrip(req)
	if refusal := (*auth.Refusal)(nil); errors.As(err, &refusal) || errors.Is(err, auth.ErrNoTLS) {
		return err // the advice on access applies
	}
	if lacksMetadata(err) {
		return cli.Hint(err, "'btrlog cluster status' shows the state of the object store")
	}
	if err != nil {
		return cli.Hint(fmt.Errorf("no node answers: %w", err),
			cli.OrElse(errors.Is(err, errSilent), cli.AdviceOnSilence, cli.AdviceOnNoServer))
	}
	defer resp.Body.Close()
	defer time.AfterFunc(v.timeout, cancel).Stop()
	if resp.StatusCode == http.StatusForbidden {
		return cli.DeniedBy(resp.Request.URL.Host, resp)
	}
	const maxReply = 256 << 20
	if err := json.NewDecoder(io.LimitReader(resp.Body, maxReply)).Decode(into); err != nil {
		return fmt.Errorf("cannot read the reply of %s: %w", resp.Request.URL.Host, err)
	}
	return nil
}

// view returns the cluster's view, and remembers its nodes.
func (v *viewer) view(ctx context.Context, query string) (*dashboard.View, error) {
	view := new(dashboard.View)
	if err := v.get(ctx, dashboard.ViewPath+query, view); err != nil {
		return nil, err
	}
	if view.Schema != dashboard.Schema {
		return nil, fmt.Errorf("the node's view has schema %d, but this program knows %d; use the cluster's release",
			view.Schema, dashboard.Schema)
	}
	for _, n := range view.Nodes {
		v.learn(n.Address)
	}
	return view, nil
}

// withViewer returns a cobra run function that calls f with a viewer of the cluster.
func withViewer(
	c *cli.Connection, f func(context.Context, *cobra.Command, *viewer) error,
) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, _ []string) error {
		ctx := cmd.Context()
		v, err := newViewer(ctx, c, cmd)
		if err == nil {
			err = f(ctx, cmd, v)
		}
		return cli.Interrupted(ctx, err)
	}
}

// isFinal reports whether a command that keeps running should give up after an error.
func isFinal(err error) bool { return errors.Is(err, btrlog.ErrDenied) }

// DashboardCommand returns the command 'btrlog dashboard'.
func DashboardCommand() *cobra.Command {
	var c cli.Connection
	var port uint16
	var asJSON bool
	cmd := &cobra.Command{
		Use:   "dashboard",
		Short: "Open the cluster's dashboard to a local browser",
		Long:  dashboardLong,
		Example: `  btrlog dashboard --nodes 10.0.0.1:4460 --credentials ./oncall
  btrlog dashboard --port 8446    # a fixed port, for ssh -L 8446:127.0.0.1:8446`,
		Args: cli.NoArgs,
	}
	c.Flags(cmd)
	cmd.Flags().Uint16Var(&port, "port", 0, "`port` to listen on at 127.0.0.1 (default: a free port)")
	cli.JSONFlag(cmd, &asJSON, "the URL as a JSON object")
	cmd.RunE = withViewer(&c, func(ctx context.Context, cmd *cobra.Command, v *viewer) error {
		if _, err := v.view(ctx, ""); err != nil {
			return err
		}
		listener, err := net.Listen("tcp", fmt.Sprint("127.0.0.1:", port))
		if err != nil {
			return cli.Hint(err, "choose another --port")
		}
		secret := strings.ToLower(rand.Text())
		address := fmt.Sprintf("http://%s/%s/", listener.Addr(), secret)
		if asJSON {
			_ = cli.PrintJSON(cmd.OutOrStdout(), map[string]string{"url": address}) // serve even if nobody reads it
		} else {
			fmt.Fprintf(cmd.OutOrStdout(), "The dashboard is at %s\nCtrl-C closes it.\n", address)
		}
		guarded := hostguard.For(listener).Wrap(v.proxy(secret))
		server := &http.Server{Handler: guarded, ReadHeaderTimeout: 10 * time.Second}
		defer context.AfterFunc(ctx, func() { server.Close() })()
		if err := server.Serve(listener); ctx.Err() == nil {
			return err
		}
		return nil
	})
	return cmd
}

// proxy serves the dashboard below /secret/. It copies only the file's name and the query from a
// request, so that no request can use the credentials for another path.
func (v *viewer) proxy(secret string) http.Handler {
	proxy := &httputil.ReverseProxy{Transport: v, FlushInterval: -1, ErrorLog: log.New(io.Discard, "", 0),
		Rewrite: func(r *httputil.ProxyRequest) {
			_, name := path.Split(r.In.URL.Path)
			r.Out.URL = &url.URL{Path: dashboard.Path + name, RawQuery: r.In.URL.RawQuery}
			r.Out.Header = http.Header{"Last-Event-Id": r.In.Header["Last-Event-Id"]}
			r.Out.Body, r.Out.ContentLength, r.Out.TransferEncoding = nil, 0, nil
		},
		ErrorHandler: func(w http.ResponseWriter, _ *http.Request, err error) {
			if lacksMetadata(err) {
				http.Error(w, err.Error(), dashboard.StatusNoMetadata)
			} else {
				http.Error(w, "no node answers: "+err.Error(), http.StatusBadGateway)
			}
		}}
	serve := dashboard.WithPage(dashboard.FromCommand, proxy.ServeHTTP)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		dir, name := path.Split(r.URL.Path)
		switch {
		case subtle.ConstantTimeCompare([]byte(dir), []byte("/"+secret+"/")) != 1 || strings.HasPrefix(name, "."):
			http.Error(w, "use the URL that 'btrlog dashboard' printed", http.StatusNotFound)
		case r.Method != http.MethodGet:
			w.Header().Set("Allow", http.MethodGet)
			http.Error(w, "the dashboard is read-only", http.StatusMethodNotAllowed)
		default:
			serve(w, r)
		}
	})
}
