// Package kafka runs Apache Kafka for the comparison: three processes, each a broker and a KRaft
// controller. Every broker syncs a batch when it appends it, and the producer waits for all
// replicas that are in sync. The files broker.properties and producer.properties give the reasons
// for the settings.
package kafka

import (
	"context"
	"embed"
	"errors"
	"fmt"
	"path/filepath"
	"strconv"
	"strings"
	"sync"

	"github.com/btrlog/btrlog/lab/bench/jvm"
)

// Files holds the configurations and the source of the client, for jvm.Installation.Fetch.
//
//go:embed files
var Files embed.FS

// clusterID is any 16 bytes in base64.
const clusterID = "YnRybG9nLWJlbmNobWFyaw"

// Start starts a cluster in dir. With the setup "each", a log is a partition, and a record leaves
// at once. With "one", all logs share a partition, and so its syncs, and the producer waits for
// larger batches, which raises the rate and the latency. The caller removes dir.
func Start(ctx context.Context, o jvm.Installation, dir, setup string) (*jvm.Cluster, error) {
	return jvm.Start(ctx, 6, func(ctx context.Context, c *jvm.Cluster, ports []int) error {
		var voters []string
		for i, port := range ports[3:] {
			voters = append(voters, fmt.Sprintf("%d@127.0.0.1:%d", i, port))
		}
		confs := make([]string, 3)
		errs := make([]error, 3)
		var wg sync.WaitGroup
		for i := range confs {
			wg.Go(func() {
				confs[i], errs[i] = o.Fill("broker.properties", filepath.Join(dir, fmt.Sprint("k", i)),
					"@ID@", strconv.Itoa(i), "@PORT@", strconv.Itoa(ports[i]), "@CONTROLLER@", strconv.Itoa(ports[3+i]),
					"@VOTERS@", strings.Join(voters, ","))
				if errs[i] == nil {
					errs[i] = jvm.Run(ctx, dir, o.Java("256m", "-XX:TieredStopAtLevel=1",
						"kafka.tools.StorageTool", "format", "-t", clusterID, "-c", confs[i]))
				}
			})
		}
		wg.Wait()
		if err := errors.Join(errs...); err != nil {
			return err
		}
		options, err := o.Fill("jvm.options", dir)
		if err != nil {
			return err
		}
		for _, conf := range confs {
			broker, err := jvm.Serve(filepath.Dir(conf), o.Java("512m", "@"+options, "kafka.Kafka", conf))
			if err != nil {
				return err
			}
			c.Nodes = append(c.Nodes, broker)
		}
		for i, broker := range c.Nodes {
			if err := jvm.Listens(ctx, broker, ports[i]); err != nil {
				return err
			}
		}
		linger := "0"
		batch := 2 << 20
		if setup == "one" {
			// With records of 128 bytes, a linger of 0 or 20 ms lowers Kafka's rate, and so do
			// smaller batches.
			linger = "5"
			batch = 4 << 20
		}
		producer, err := o.Fill("producer.properties", dir, "@PORT@", strconv.Itoa(ports[0]),
			"@LINGER@", linger, "@BATCH@", strconv.Itoa(batch))
		c.Client = o.Java("512m", "@"+options, "Peer", producer, strconv.FormatBool(setup == "one"))
		return err
	})
}
