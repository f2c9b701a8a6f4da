package proxy

import (
	"context"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/base/slowlock"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/meta/index"
)

// partitionSuffix ends the name of a partition's log, "<gateways>-<tenant>-<topic id>-<number>".
// The tenant cannot reach such a log, but it counts as one of the tenant's.
var partitionSuffix = regexp.MustCompile(`^[0-9a-f]{32}-\d+$`)

const (
	// searchTime is how long one creation may spend on the search for gateways.
	searchTime = time.Second
	// searchRest is the pause between searches in a cluster whose logs fill more than one page.
	searchRest = 10 * time.Minute
)

// census counts the logs of tenants. It is safe for concurrent use.
type census struct {
	catalog *meta.Catalog

	mu sync.Mutex
	// indexes has one for each prefix of a tenant that has more names than it may have logs.
	indexes  map[string]*index.Index
	gateways map[string]bool

	// Only a listing of all logs finds gateways with a name of their own. In a large cluster, each
	// creation takes it a bit further.
	searching slowlock.Mutex
	after     string
	restUntil time.Time
}

func newCensus(catalog *meta.Catalog) *census {
	return &census{
		catalog:  catalog,
		indexes:  map[string]*index.Index{},
		gateways: map[string]bool{auth.DefaultGatewayName: true},
	}
}

// hasLogs reports whether a tenant has at least n live logs. It reads their records only if there
// are that many names, and then reads each tombstone only once.
func (c *census) hasLogs(ctx context.Context, tenant string, n int64) (bool, error) {
	if err := c.findGateways(ctx); err != nil {
		return false, err
	}
	prefixes, indexed := c.prefixesOf(tenant)
	if !indexed {
		if many, err := c.catalog.HasNames(ctx, n, prefixes...); err != nil || !many {
			return false, err
		}
	}
	for i, prefix := range prefixes {
		logs := c.indexOf(prefix)
		if err := logs.Refresh(ctx, index.Listing{}); err != nil {
			return false, err
		}
		for _, log := range logs.Logs() {
			// The name of another tenant may begin with this one's and a dash.
			if i == 0 || partitionSuffix.MatchString(strings.TrimPrefix(log.Name, prefix)) {
				n--
			}
		}
	}
	return n <= 0, nil
}

// prefixesOf returns the prefix of the tenant's own logs, and then those of its partitions.
func (c *census) prefixesOf(tenant string) (prefixes []string, indexed bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	prefixes = []string{tenant + "."}
	for _, name := range slices.Sorted(maps.Keys(c.gateways)) {
		prefixes = append(prefixes, name+"-"+tenant+"-")
	}
	return prefixes, c.indexes[prefixes[0]] != nil
}

func (c *census) indexOf(prefix string) *index.Index {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.indexes[prefix] == nil {
		c.indexes[prefix] = index.New(c.catalog, prefix)
	}
	return c.indexes[prefix]
}

// findGateways continues the search, unless another call is doing so.
func (c *census) findGateways(ctx context.Context) error {
	if !c.searching.TryLock() {
		return nil
	}
	defer c.searching.Unlock()
	for began := time.Now(); !began.Before(c.restUntil) && time.Since(began) < searchTime; {
		names, next, err := c.catalog.NamesAfter(ctx, c.after)
		if err != nil {
			return err
		}
		c.noteGateways(names)
		if next == "" && c.after != "" {
			c.restUntil = time.Now().Add(searchRest)
		}
		c.after = next
		if next == "" {
			break
		}
	}
	return nil
}

func (c *census) noteGateways(logs []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, log := range logs {
		if name, ok := auth.GatewayOf(log); ok {
			c.gateways[name] = true
		}
	}
}
