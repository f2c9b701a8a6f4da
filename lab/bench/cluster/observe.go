package cluster

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// Get returns the body of a successful reply to a GET.
func Get(ctx context.Context, url string) ([]byte, error) { return get(ctx, http.DefaultClient, url) }

// GetJSON is like Get, and decodes the body.
func GetJSON(ctx context.Context, url string, out any) error {
	body, err := Get(ctx, url)
	if err != nil {
		return err
	}
	return json.Unmarshal(body, out)
}

func get(ctx context.Context, client *http.Client, url string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, wait.Patience)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return nil, err
	}
	resp, err := client.Do(req)
	if err != nil {
		return nil, err
	}
	defer func() { _ = resp.Body.Close() }()
	body, err := io.ReadAll(resp.Body)
	if err == nil && resp.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: %s: %.200s", url, resp.Status, body)
	}
	return body, err
}

// Metric is the total and the largest of a metric's values, over its labels and the nodes.
type Metric struct{ Sum, Max float64 }

// Metrics returns the metrics of the nodes at the given addresses, by name.
func (c *Cluster) Metrics(ctx context.Context, addresses ...string) (map[string]Metric, error) {
	client := http.DefaultClient
	scheme := "http://"
	if c.cfg.Secure {
		files, err := auth.OpenFiles(c.InCA("admin"), "")
		if err != nil {
			return nil, err
		}
		client = &http.Client{Transport: auth.NewTransport(files, new(http.Transport))}
		scheme = "https://"
		defer client.CloseIdleConnections()
	}
	all := map[string]Metric{}
	for _, address := range addresses {
		body, err := get(ctx, client, scheme+address+"/metrics")
		if err != nil {
			return nil, err
		}
		for line := range strings.Lines(string(body)) {
			if end := strings.IndexAny(line, "{ "); end > 0 && line[0] != '#' {
				v, err := strconv.ParseFloat(strings.TrimSpace(line[strings.LastIndexByte(line, ' '):]), 64)
				if err != nil {
					return nil, fmt.Errorf("metrics of %s: %w", address, err)
				}
				m := all[line[:end]]
				all[line[:end]] = Metric{m.Sum + v, max(m.Max, v)}
			}
		}
	}
	return all, nil
}

// Rest waits for a period of the given length in which the nodes use less CPU time than idle. They
// have then finished archiving, which would otherwise be charged to the next block.
func (c *Cluster) Rest(period, idle time.Duration) error {
	const limit = 2 * time.Minute
	var busy time.Duration
	for end := time.Now().Add(limit); time.Now().Before(end); {
		before := c.CPUTime()
		time.Sleep(period)
		if busy = c.CPUTime() - before; busy < idle {
			return nil
		}
	}
	return fmt.Errorf("the nodes are not at rest after %v: they took %v of CPU time in %v", limit, busy, period)
}
