package btrlog

import (
	"context"
	"errors"
	"slices"

	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/client/homes"
	"github.com/btrlog/btrlog/internal/client/read"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/objstore"
)

// Cluster is one of [Config.Clusters]. Set exactly one of StoreURL, Store and Nodes. These fields,
// Root and Credentials mean what they do in [Config].
type Cluster struct {
	// Name is the client's own name for the cluster, which its messages use. It follows the rules
	// for the names of logs.
	Name        string
	StoreURL    string
	Store       objstore.Store
	Nodes       []string
	Root        string
	Credentials Credentials
}

// Role says what a cluster may do with a log that a mirror keeps in two clusters; see
// docs/REGIONS.md. In any role but [Writable], appends, trims and deletions fail with
// [ErrReadOnly]. Readers work in every role, but see [ErrStaleCopy].
type Role string

// The roles of a log.
const (
	// Writable is the role of a log in its home, and of every log that is not mirrored.
	Writable = Role(meta.Writable)
	// Mirrored is the role of a copy, to which only the mirror appends.
	Mirrored = Role(meta.Copy)
	// Sealed is the role of a log that has left this cluster, and is no copy yet.
	Sealed = Role(meta.Sealed)
	// Promoting is the role of a copy that is about to become Writable.
	Promoting = Role(meta.Promoting)
)

// CheckWritable returns nil if this cluster is the log's home. Otherwise it returns the
// [ErrReadOnly] with which [Client.OpenWriter] would fail.
func (l LogInfo) CheckWritable() error {
	if l.Role == Writable {
		return nil
	}
	role := meta.Role{Kind: meta.RoleKind(l.Role), Home: l.Home}
	return &Error{Kind: ErrInvalid, Op: "open writer", Log: l.Name, Err: role.ReadOnly()}
}

// Home returns a client of the one cluster in which a log can be written; see docs/HOMES.md. If no
// cluster has the log, that is the cluster in which [Client.Create] would create it. A client of
// one cluster returns itself, and sends no request.
//
// The result stays with its cluster when the log moves. Use it for all that belongs to the log: its
// objects, and the other logs of its program. It shares its connections with c, so closing either
// closes both.
//
// Home waits at most two seconds for a silent cluster. It returns [ErrUnavailable] while the log
// moves, while its home is silent, and if only a silent cluster may have the log. It returns
// [ErrInvalid] if the home is not listed, or if two clusters have an equal claim to the name. It
// returns [ErrNotFound] for a deleted log whose copy keeps the name where a new log would belong.
func (c *Client) Home(ctx context.Context, name string) (*Client, error) {
	ctx = retry.HideCause(ctx)
	if c.several == nil {
		return c, nil
	}
	place, err := c.several.Find(ctx, name)
	if err != nil {
		return nil, public(err)
	}
	return &Client{inner: place.Client, mark: c.mark, lag: c.lag, place: place, listed: c.listed}, nil
}

// HasSeveralClusters reports whether the client chooses among [Config.Clusters] in each call. It is
// false for a result of [Client.Home].
func (c *Client) HasSeveralClusters() bool { return c.several != nil }

// Cluster returns the entry of [Config.Clusters] that [Client.Home] has chosen for this client. For
// any other client, it returns the zero value.
func (c *Client) Cluster() Cluster {
	if c.place == nil {
		return Cluster{}
	}
	return (*c.listed)[c.place.Index()]
}

// AwaitMove returns nil once the log for which [Client.Home] has returned this client has another
// of the listed clusters as its home, or was deleted in such a home. It asks those clusters once a
// second, so it also notices a promotion while this cluster is dead. Package own has the loop that
// most programs need.
//
// It returns [ErrUnavailable] when ctx ends, and [ErrInvalid] unless Home has chosen this client
// among several.
func (c *Client) AwaitMove(ctx context.Context) error {
	ctx = retry.HideCause(ctx)
	_, err := c.AwaitNewHome(ctx)
	return err
}

// AwaitNewHome is like [Client.AwaitMove], and returns the cluster to which the log has moved.
func (c *Client) AwaitNewHome(ctx context.Context) (Cluster, error) {
	ctx = retry.HideCause(ctx)
	if c.place == nil {
		refusal := failure.Invalid("await a move", "", "Client.Home has not chosen this client among several")
		return Cluster{}, public(refusal)
	}
	index, err := c.place.AwaitMove(ctx)
	if err != nil {
		return Cluster{}, public(err)
	}
	return (*c.listed)[index], nil
}

// at returns the configuration for one of the listed clusters.
func (cfg Config) at(cluster Cluster) Config {
	cfg.Clusters = nil
	cfg.StoreURL = cluster.StoreURL
	cfg.Store = cluster.Store
	cfg.Nodes = cluster.Nodes
	cfg.Root = cluster.Root
	cfg.Credentials = cluster.Credentials
	return cfg
}

func connectToListed(ctx context.Context, cfg Config) (*Client, error) {
	namesCluster := cfg.StoreURL != "" || cfg.Store != nil || len(cfg.Nodes) > 0
	if namesCluster || cfg.Root != "" || cfg.Credentials != (Credentials{}) {
		return nil, public(failure.Invalid("connect", "",
			"with Config.Clusters, set StoreURL, Store, Nodes, Root and Credentials only in its entries"))
	}
	if len(cfg.Clusters) == 1 {
		return Connect(ctx, cfg.at(cfg.Clusters[0]))
	}
	listed := slices.Clone(cfg.Clusters)
	clusters := make([]homes.Cluster, len(listed))
	for i, cluster := range listed {
		clusters[i] = homes.Cluster{Name: cluster.Name, Config: cfg.at(cluster).inner()}
	}
	set, err := homes.Connect(ctx, clusters)
	if err != nil {
		return nil, public(err)
	}
	return &Client{several: set, listed: &listed, lag: read.Lag(cfg.AcceptLag)}, nil
}

// homeOfNew returns the client of the cluster that may create a log.
func (c *Client) homeOfNew(ctx context.Context, name string) (*Client, error) {
	if c.place == nil {
		home, err := c.Home(ctx, name)
		if refusal := (*Error)(nil); errors.Is(err, homes.ErrLeftover) && errors.As(err, &refusal) {
			return nil, &Error{Kind: ErrExists, Op: "create", Log: name, Err: refusal.Err}
		}
		return home, err
	}
	return c, public(c.place.AdmitCreate(ctx, name))
}
