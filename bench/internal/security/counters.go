package security

import (
	"bufio"
	"context"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/btrlog/btrlog/bench/cluster"
	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/node"
)

// countersOf returns the metrics of a secure cluster by name, summed over nodes and labels.
func countersOf(ctx context.Context, c *cluster.Cluster) (map[string]float64, error) {
	files, err := auth.OpenFiles(c.InCA("admin"), "")
	if err != nil {
		return nil, err
	}
	client := &http.Client{Timeout: 10 * time.Second, Transport: auth.NewTransport(files, new(http.Transport))}
	defer client.CloseIdleConnections()
	sums := map[string]float64{}
	for _, address := range c.Addresses() {
		if err := addCounters(ctx, client, address, sums); err != nil {
			return nil, fmt.Errorf("metrics of %s: %w", address, err)
		}
	}
	return sums, nil
}

func addCounters(ctx context.Context, client *http.Client, address string, sums map[string]float64) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "https://"+address+node.MetricsPath, nil)
	if err != nil {
		return err
	}
	resp, err := client.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("status %s", resp.Status)
	}
	lines := bufio.NewScanner(resp.Body)
	for lines.Scan() {
		line := lines.Text()
		if end := strings.IndexAny(line, "{ "); end > 0 && line[0] != '#' {
			v, err := strconv.ParseFloat(line[strings.LastIndexByte(line, ' ')+1:], 64)
			if err != nil {
				return err
			}
			sums[line[:end]] += v
		}
	}
	return lines.Err()
}
