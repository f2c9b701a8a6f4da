package guest

import (
	"context"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/own"
)

// A client may list several clusters. Each of its readers and writers stays with one of them, and
// ends when its log has moved. The host would otherwise wait for ever in a region that is lost.

// clusterPrefix begins the options that describe one of several clusters: cluster.NAME.SETTING.
const clusterPrefix = "cluster."

func clusterOptions(c *btrlog.Cluster) fields {
	return fields{
		"nodes": &c.Nodes, "store": &c.StoreURL, "root": &c.Root, "credentials": &c.Credentials.Dir,
		"token_file": &c.Credentials.TokenFile,
	}
}

// takeClusters returns the clusters in the order of their first options, and all other options.
func takeClusters(options [][2]string) (clusters []btrlog.Cluster, rest [][2]string, _ error) {
	seen := map[string]bool{}
	for _, o := range options {
		key, isCluster := strings.CutPrefix(o[0], clusterPrefix)
		if !isCluster {
			rest = append(rest, o)
			continue
		}

		dot := strings.LastIndex(key, ".")
		name, setting := key[:max(dot, 0)], key[dot+1:]
		i := slices.IndexFunc(clusters, func(c btrlog.Cluster) bool { return c.Name == name })
		if i < 0 {
			i = len(clusters)
			clusters = append(clusters, btrlog.Cluster{Name: name})
		}
		known := clusterOptions(&clusters[i])
		if name == "" || known[setting] == nil {
			return nil, nil, Refuse(btrlog.ErrInvalid, "unknown option %q; write cluster.NAME. and one of %s",
				o[0], strings.Join(known.names(), ", "))
		}
		if seen[key] {
			return nil, nil, Refuse(btrlog.ErrInvalid, "%q is given twice; each cluster needs its own name", o[0])
		}
		seen[key] = true
		if err := known.parse([][2]string{{setting, o[1]}}); err != nil {
			return nil, nil, err
		}
	}

	for _, c := range clusters {
		if (len(c.Nodes) == 0) == (c.StoreURL == "") {
			return nil, nil, Refuse(btrlog.ErrInvalid,
				`set exactly one of the options "cluster.%[1]s.nodes" and "cluster.%[1]s.store"`, c.Name)
		}
	}
	return clusters, rest, nil
}

// stay is the time that a reader or a writer has in its log's home.
type stay struct {
	// ctx ends with the move, or with the handle.
	ctx   context.Context
	leave context.CancelFunc
	moved atomic.Pointer[btrlog.Error]
}

// begin calls end after a move. With a client of one cluster, it starts nothing.
func (s *stay) begin(home *btrlog.Client, log string, end func(context.Context)) {
	s.ctx, s.leave = context.WithCancel(context.Background())
	if home.Cluster().Name == "" {
		return
	}
	go func() {
		if moved := own.AwaitLoss(s.ctx, home, log); moved != nil {
			s.moved.Store(Details(moved))
			s.leave()
			end(s.ctx)
		}
	}()
}

// explain gives the move as the cause of an error that follows it. The error keeps its LSNs, and
// whether their outcome is unknown.
func (s *stay) explain(err error) error {
	moved := s.moved.Load()
	if err == nil || moved == nil {
		return err
	}
	e := *Details(err)
	e.Kind = moved.Kind
	e.Err = moved.Err
	e.Retryable = false
	return &e
}
