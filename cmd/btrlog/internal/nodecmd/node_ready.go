package nodecmd

import (
	"fmt"
	"os"
	"strings"
	"syscall"

	"github.com/btrlog/btrlog/internal/cli"
	"github.com/btrlog/btrlog/internal/cli/admin"
	"github.com/btrlog/btrlog/internal/node"
	"github.com/btrlog/btrlog/internal/node/datadir"
)

// readiness is the message that a node prints when it starts serving.
type readiness struct {
	Node        string `json:"node"`
	Address     string `json:"address"`
	Incarnation string `json:"incarnation"`
	Cluster     string `json:"cluster"`
	Zone        string `json:"zone,omitempty"`
	Shards      int    `json:"shards"`
	Durability  string `json:"durability"`
	FileSystem  string `json:"file_system"`
	Dir         string `json:"dir"`
	Store       string `json:"store"`
	PID         int    `json:"pid"`
	admin.NodeSecurity
	Disks []datadir.State `json:"disks,omitempty"` // only if there are several
}

func readinessOf(n *node.Node, cfg *node.Config) readiness {
	s := n.Status()
	r := readiness{
		Node:        string(s.Node),
		Address:     s.Address,
		Incarnation: s.Incarnation,
		Cluster:     s.Cluster,
		Zone:        s.Zone,
		Shards:      s.Shards,
		Durability:  s.Durability,
		FileSystem:  fileSystemOf(cfg.Dir),
		Dir:         cli.Absolute(cfg.Dir),
		Store:       s.Flush.Store,
		PID:         os.Getpid(),
	}
	if len(s.Disks) > 1 {
		r.Disks = s.Disks
	}
	r.NodeSecurity = admin.SecurityOf(&s)
	for _, shard := range s.Detail {
		if shard.Problem == "" && !shard.Store.Direct && !cfg.Buffered {
			r.Durability = "O_DSYNC without direct I/O (" + shard.Store.DirectReason + ")"
		}
	}
	return r
}

func (r *readiness) line() string {
	zone := ""
	if r.Zone != "" {
		zone = ", zone " + r.Zone
	}
	line := fmt.Sprintf("node %s ready at %s: durability %s, file system %s, directory %s, %s%s, incarnation %s, "+
		"store %s, auth %s", r.Node, r.Address, r.Durability,
		r.FileSystem, r.Dir, cli.Plural(int64(r.Shards), "shard"), zone, r.Incarnation, r.Store, r.Auth)
	for _, d := range r.Disks {
		line += fmt.Sprintf("; disk %s %s", d.Dir, strings.ReplaceAll(string(d.Condition), "_", " "))
	}
	for _, note := range r.Notes() {
		line += "; WARNING: " + note
	}
	return line
}

// fileSystems maps the statfs(2) magic numbers of common file systems to their names.
var fileSystems = map[int64]string{
	0xef53:     "ext4",
	0x58465342: "xfs",
	0x9123683e: "btrfs",
	0x2fc12fc1: "zfs",
	0x01021994: "tmpfs",
	0x794c7630: "overlay",
	0x6969:     "nfs",
	0xf2f52010: "f2fs",
	0xca451a4e: "bcachefs",
}

func fileSystemOf(dir string) string {
	var st syscall.Statfs_t
	if err := syscall.Statfs(dir, &st); err != nil {
		return "unknown"
	}
	if name, ok := fileSystems[int64(st.Type)]; ok {
		return name
	}
	return fmt.Sprintf("type %#x", st.Type)
}
