// Package bookkeeper runs Apache BookKeeper for the benchmarks. ZooKeeper and three bookies each
// run as a process. Ledgers have an ensemble of 3, a write quorum of 3 and an acknowledgement
// quorum of 2. The client is a Java program that appends asynchronously.
package bookkeeper

import (
	"context"
	"embed"
	"fmt"
	"os"
	"path/filepath"
	"strconv"

	"github.com/btrlog/btrlog/lab/bench/jvm"
)

// Files holds the configurations and the source of the client, for jvm.Installation.Fetch.
//
//go:embed files
var Files embed.FS

// Start starts a cluster in dir. The setup argument is "default", "tuned" or "busy". The caller
// removes dir.
func Start(ctx context.Context, o jvm.Installation, dir, setup string) (*jvm.Cluster, error) {
	return jvm.Start(ctx, 4, func(ctx context.Context, c *jvm.Cluster, ports []int) error {
		keeperPort := strconv.Itoa(ports[3])
		conf, err := o.Fill("zoo.cfg", dir, "@ZOOKEEPER@", keeperPort)
		if err != nil {
			return err
		}
		keeper, err := jvm.Serve(dir, o.Java("256m", "org.apache.zookeeper.server.ZooKeeperServerMain", conf))
		if err != nil {
			return err
		}
		c.Helpers = append(c.Helpers, keeper)
		if err := jvm.Listens(ctx, keeper, ports[3]); err != nil {
			return err
		}
		for i, port := range ports[:3] {
			sub := filepath.Join(dir, fmt.Sprintf("b%d", i))
			for _, d := range []string{"journal", "journal0", "journal1", "ledgers"} {
				if err := os.MkdirAll(filepath.Join(sub, d), 0o755); err != nil {
					return err
				}
			}
			conf, err := o.Fill(setup+".conf", sub, "@PORT@", strconv.Itoa(port), "@ZOOKEEPER@", keeperPort)
			if err == nil && i == 0 {
				err = jvm.Run(ctx, sub,
					o.Java("256m", "org.apache.bookkeeper.bookie.BookieShell", "-conf", conf, "initnewcluster"))
			}
			if err != nil {
				return err
			}
			bookie, err := jvm.Serve(sub, o.Java("1g", "org.apache.bookkeeper.server.Main", "--conf", conf))
			if err != nil {
				return err
			}
			c.Nodes = append(c.Nodes, bookie)
		}
		for i, port := range ports[:3] {
			if err := jvm.Listens(ctx, c.Nodes[i], port); err != nil {
				return err
			}
		}
		c.Client = o.Java("512m", "Peer", "zk+hierarchical://127.0.0.1:"+keeperPort+"/ledgers",
			strconv.FormatBool(setup == "busy"))
		return nil
	})
}
