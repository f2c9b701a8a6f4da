package report

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/btrlog/btrlog/internal/node/datadir"
	"github.com/btrlog/btrlog/internal/ops/doctor"
	ours "github.com/btrlog/btrlog/metrics"
)

var mDiskLost = gauge("btrlog_node_disk_lost", "1", "1 if the data directory has failed or is not mounted, "+
	"and the node goes on without it; otherwise 0.", "dir")

var mDiskHung = gauge("btrlog_node_disk_hung", "1", "1 while the disk of the data directory does not answer, "+
	"so that its shards are stalled; otherwise 0.", "dir")

func addDiskMetrics(l *ours.List, disks []datadir.State) {
	for _, d := range disks {
		if works(d) {
			l.Add(mDiskLost, 0, d.Dir)
			l.Add(mDiskHung, truth(d.HungForMS > 0), d.Dir)
		} else if d.Condition == datadir.Lost {
			l.Add(mDiskLost, 1, d.Dir)
		}
	}
}

func works(d datadir.State) bool {
	return d.Condition == datadir.InUse || d.Condition == datadir.Replaced
}

// allHang reports whether the node has disks, and every one that is in use hangs.
func allHang(disks []datadir.State) bool {
	answers := func(d datadir.State) bool { return works(d) && d.HungForMS == 0 }
	return len(disks) > 0 && !slices.ContainsFunc(disks, answers)
}

func describeHang(d datadir.State) string {
	hung := time.Duration(d.HungForMS) * time.Millisecond
	return fmt.Sprintf("the disk of %s has not answered for %v, so its shards wait", d.Dir, hung.Round(time.Second))
}

// hungDisks returns a problem for each disk that hangs.
func hungDisks(disks []datadir.State) (ps []Problem) {
	for _, d := range disks {
		if d.HungForMS > 0 {
			ps = append(ps, Problem{Part: "disk", Kind: DiskHung, Detail: describeHang(d)})
		}
	}
	return ps
}

func describeFull(d datadir.State) string {
	return fmt.Sprintf("the disk of %s is full; it keeps and serves its records", d.Dir)
}

// fullDisks returns a problem for each disk without space, and for each shard that waits for some.
func fullDisks(v *Snapshot) (ps []Problem) {
	for i, s := range v.Shards {
		if s.Storeless {
			ps = append(ps, Problem{Part: fmt.Sprintf("shard %d", i), Kind: DiskFull, Detail: storeless})
		}
	}
	for _, d := range v.Disks {
		if d.Full {
			ps = append(ps, Problem{Part: "disk", Kind: DiskFull, Detail: describeFull(d)})
		}
	}
	return ps
}

// whyRefusing says why a full shard refuses appends.
func whyRefusing(v *Snapshot, shard int) string {
	onFullDisk := func(d datadir.State) bool { return d.Full && slices.Contains(d.Shards, shard) }
	if i := slices.IndexFunc(v.Disks, onFullDisk); i >= 0 {
		return fmt.Sprintf("the disk of %s is full; appends are refused until it has space", v.Disks[i].Dir)
	}
	return "the disk budget is used up, except for a reserve for promises and archiving; " +
		"appends are refused until segments are archived"
}

const storeless = "it has lost its store, and no other disk has space for a new one"

// stallOf says why a shard is stalled.
func stallOf(s *ShardSnapshot) string {
	if s.Storeless {
		return storeless
	}
	return "the disk of " + s.Dir + " hangs"
}

// lostDisks names the lost disks, each with the reason.
func lostDisks(disks []datadir.State) (lost []string) {
	for _, d := range disks {
		if d.Condition == datadir.Lost {
			lost = append(lost, fmt.Sprintf("%s (%s)", d.Dir, d.Why))
		}
	}
	return lost
}

// JudgeDisks returns what an operator must know about a node's data directories.
func JudgeDisks(disks []datadir.State) (findings []doctor.Finding) {
	const (
		repaired = "its logs are repaired from the other nodes"
		runbook  = "follow docs/runbooks/disk-failing.md"
	)
	add := func(s doctor.Severity, fix, format string, args ...any) {
		findings = append(findings, doctor.Found(s, "disks", format, args...).WithFix("%s", fix))
	}
	for i, d := range disks {
		switch d.Condition {
		case datadir.Lost:
			add(doctor.Problem, runbook, "the disk of %s is lost, and %s: %s", d.Dir, repaired, d.Why)
		case datadir.Replaced:
			add(doctor.Warning, "unless you have replaced the disk, "+runbook,
				"%s was empty, or another disk, when the node started; %s", d.Dir, repaired)
		case datadir.LeftOut:
			add(doctor.Warning, "unless you meant to remove the disk, restart the node with it",
				"%s is no longer among the node's directories; %s", d.Dir, repaired)
		}
		if !works(d) {
			continue
		}
		if d.HungForMS > 0 {
			add(doctor.Problem, runbook, "%s", describeHang(d))
		}
		if d.Full {
			add(doctor.Problem, "follow docs/runbooks/disk-full.md", "%s", describeFull(d))
		}
		if len(d.Shards) == 0 {
			add(doctor.Warning, "give the node at least one shard for each disk", "%s holds no shard", d.Dir)
		}
		at := slices.IndexFunc(disks[:i], func(o datadir.State) bool { return works(o) && o.Mount == d.Mount })
		if at >= 0 {
			add(doctor.Warning, "mount a disk of its own for each directory",
				"%s and %s are in one file system, so they share its speed and its failures", disks[at].Dir, d.Dir)
		}
		if len(d.Kept) > 0 {
			add(doctor.Warning, "delete them once 'btrlog cluster status --check' succeeds",
				"the node has gone on without these stores, and does not use them: %s", strings.Join(d.Kept, ", "))
		}
	}
	return findings
}
