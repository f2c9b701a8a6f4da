// Package aeron runs Aeron Cluster for the comparison. Each of three members is a process with a
// media driver, an archive, a consensus module and a service. The client has a media driver of its
// own and reaches the leader by UDP. A cluster has one Raft log, which all logs of a benchmark
// share. The file aeron.properties gives the reasons for the settings.
package aeron

import (
	"context"
	"embed"
	"fmt"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/btrlog/btrlog/lab/bench/jvm"
)

// Files holds the configuration and the sources of the member and the client, for
// jvm.Installation.Fetch.
//
//go:embed files
var Files embed.FS

// endpoints is the number of a member's ports: ingress, consensus, log, catch-up and archive.
const endpoints = 5

// Start starts a cluster in dir. The media drivers share their buffers through files in memory,
// which should be a directory on tmpfs. The caller removes both directories.
func Start(ctx context.Context, o jvm.Installation, dir, memory string) (*jvm.Cluster, error) {
	return jvm.Start(ctx, 3*endpoints, func(_ context.Context, c *jvm.Cluster, ports []int) error {
		members := make([]string, 3)
		for i := range members {
			members[i] = strconv.Itoa(i)
			for _, port := range ports[i*endpoints:][:endpoints] {
				members[i] += fmt.Sprint(",127.0.0.1:", port)
			}
		}
		options, err := o.Fill("jvm.options", dir)
		if err != nil {
			return err
		}
		fill := func(id int, dir string) (string, error) {
			return o.Fill("aeron.properties", dir, "@ID@", strconv.Itoa(id), "@MEMBERS@", strings.Join(members, "|"),
				"@ARCHIVE@", strconv.Itoa(ports[(id+1)*endpoints-1]), "@MEMORY@", memory)
		}
		for i := range members {
			conf, err := fill(i, filepath.Join(dir, fmt.Sprint("a", i)))
			if err != nil {
				return err
			}
			member, err := jvm.Serve(filepath.Dir(conf), o.Java("128m", "@"+options, "Member", conf))
			if err != nil {
				return err
			}
			c.Nodes = append(c.Nodes, member)
		}
		conf, err := fill(0, dir)
		c.Client = o.Java("128m", "@"+options, "Peer", conf)
		return err
	})
}
