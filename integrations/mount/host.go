package mount

import (
	"cmp"
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// tokenName is a symbolic link in the cache directory, whose target is random. A link appears with
// its content in one step, and every user can read it.
const tokenName = ".btrlog-host"

// host stands for the data directory that belongs to a log which holds only the WAL. It has two
// identities, because either may change by itself: a container gets a new name when it is created
// again, and an ephemeral disk loses the cache directory in a reboot.
type host struct {
	// Token comes from the cache directory. It is empty if that cannot store one.
	Token string `json:"token,omitempty"`
	// Machine comes from the host's name.
	Machine string `json:"machine"`
	// Backup is the value of --backup-time in the host's last mount.
	Backup string `json:"backup,omitempty"`
}

func (cfg *Config) thisHost() host {
	// A part that cannot be read stays empty, and the others must do.
	name, _ := os.Hostname()
	id, _ := os.ReadFile("/etc/machine-id")
	h := host{Machine: digest(string(id), cfg.Dir, name, cfg.CacheDir)}

	link := filepath.Join(cfg.CacheDir, tokenName)
	_ = os.Symlink(rand.Text(), link) // It usually exists.
	if token, err := os.Readlink(link); err == nil {
		h.Token = digest(string(id), cfg.Dir, token) // A machine's image may include the link.
	}

	if cfg.BackupAge != 0 {
		h.Backup = cfg.BackupAge.String()
	} else if !cfg.BackupTime.IsZero() {
		h.Backup = stamp(nanos(cfg.BackupTime))
	}
	return h
}

func digest(parts ...string) string {
	sum := sha256.Sum256([]byte(strings.Join(parts, "\x00")))
	return fmt.Sprintf("%x", sum[:8])
}

// placeAmong returns the host's index, or -1. The token decides if it is known, because cloned
// machines may share their name.
func (h host) placeAmong(hosts []host) int {
	if i := slices.IndexFunc(hosts, func(o host) bool { return h.Token != "" && o.Token == h.Token }); i >= 0 {
		return i
	}
	return slices.IndexFunc(hosts, func(o host) bool { return o.Machine == h.Machine })
}

// supersedes reports whether another entry is an earlier one of the same host.
func (h host) supersedes(o host) bool {
	return o.Token == h.Token && (h.Token != "" || o.Machine == h.Machine)
}

// checkHost refuses a log that holds only the WAL if this host's data directory may not match it.
func (p *replayer) checkHost() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	cfg, t := p.cfg, p.tree
	n := t.note()
	if err := cfg.checkContents(t); err != nil {
		return err
	}
	said := cmp.Or(cfg.Holds, t.stored())
	if len(n.Hosts) == 0 || !t.holdsOnlyWAL(said, cfg.hasCheckpoints(t)) {
		return nil
	}

	const restore = "restore the data directory from a backup, and give that backup's start as --backup-time"
	this := cfg.thisHost()
	var problem string
	switch place := this.placeAmong(n.Hosts); {
	case place == 0:
		return nil
	case place > 0 && this.Backup == "":
		problem = "another host has had it since this one, so the data directory here is out of date; " + restore
	case place > 0 && this.Backup == n.Hosts[place].Backup:
		problem = "another host has had it since this one last mounted it with the same --backup-time, so the data " +
			"directory here is out of date; " + restore + ", or a second earlier if that is the same time"
	case this.Backup != "":
		return nil
	case n.Restored:
		problem = "it was last mounted on another host, at another directory or with another --cache; " + restore
	case n.FromStart && t.History.Since != 0:
		problem = fmt.Sprintf("it is new to this host, directory or --cache, and may lack files that were deleted up "+
			"to %s; %s", stamp(t.History.Since), restore)
	default:
		return nil
	}

	problem += "; if the data directory has all commits of the log's last mount, give --backup-time 1s"
	holds, correction := "may hold", "--holds directory"
	if said == OnlyWAL {
		holds, correction = "holds", "--holds directory --yes"
	}
	return fmt.Errorf("%w: log %s %s only a write-ahead log, and %s; if the log holds the database's whole directory, "+
		"mount it once with %s", ErrWrongLog, cfg.Log, holds, problem, correction)
}
