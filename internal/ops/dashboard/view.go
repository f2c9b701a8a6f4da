// Package dashboard shows a whole cluster on one read-only page. Any node can serve the page: it
// collects a Report from every node once a second, and sends the resulting View to its viewers.
// 'btrlog top' shows the same View.
//
// # Invariants
//
//   - Nothing runs while nobody looks.
//   - The size of a Report does not depend on the number of logs, and no viewer adds a request to
//     the nodes. A node ranks its own logs, at a bounded rate.
//   - A node that has not answered recently is never shown as healthy.
package dashboard

import (
	"time"

	"github.com/btrlog/btrlog/internal/cluster/events"
	"github.com/btrlog/btrlog/internal/cluster/health"
)

// Schema is the version of View. It rises if a field is removed or changes its meaning.
const Schema = 1

// Level grades a state. The page gives each level its own shape, in addition to a colour.
type Level string

// These are the levels.
const (
	Good    Level = "good"
	Warning Level = "warning"
	Bad     Level = "bad"
	Unknown Level = "unknown"
)

// View is the cluster at one moment. Rates and latencies cover the last Window.
type View struct {
	Schema   int       `json:"schema"`
	Time     time.Time `json:"time"`
	Cluster  string    `json:"cluster_id"`
	Server   string    `json:"served_by"`
	Headline Headline  `json:"headline"`
	// Health is the assessment that Headline, Protection and the risks in Logs present. It is nil
	// until there is one.
	Health     *health.Assessment `json:"health,omitempty"`
	Protection Protection         `json:"protection"`
	Healing    Healing            `json:"healing"`
	Numbers    Numbers            `json:"numbers"`
	Nodes      []NodeView         `json:"nodes"` // by zone and name
	Latency    Latency            `json:"latency"`
	Logs       []LogRow           `json:"logs"` // the worst WorstLogs by risk, by lag and by rate, in order of risk
	Bill       Bill               `json:"bill"`
	// Events holds the cluster's latest events, oldest first.
	Events []events.Event `json:"events"`
	// History holds one point for each second in which somebody looked, oldest first.
	History []Point `json:"history,omitempty"`
}

// Headline says whether anything is at risk.
type Headline struct {
	Level    Level    `json:"level"`
	Sentence string   `json:"sentence"`
	Notes    []string `json:"notes"` // further sentences, most important first
}

// Numbers holds the cluster's headline figures.
type Numbers struct {
	Measured         bool    `json:"measured"` // false until a node has sent two reports
	AppendsPerSecond float64 `json:"appends_per_second"`
	RefusedPerSecond float64 `json:"refused_per_second"`
	// UnarchivedBytes estimates the size of the records that are not archived, counting each once.
	UnarchivedBytes uint64 `json:"unarchived_bytes"`
	OldestMS        int64  `json:"oldest_unarchived_ms"`
	// LagUnknown means that those two may be far too low, because they leave out the records that
	// only silent nodes have.
	LagUnknown bool `json:"lag_unknown,omitempty"`
}

// NodeView is one node.
type NodeView struct {
	Name        string `json:"name"`
	Zone        string `json:"zone,omitempty"`
	Address     string `json:"address"`
	Incarnation string `json:"incarnation"`
	Level       Level  `json:"level"`
	// State is up, draining, not ready, stopped, failed, down or unknown.
	State   string    `json:"state"`
	Problem string    `json:"problem,omitempty"`
	Since   time.Time `json:"since,omitzero"` // if it does not answer: its last answer, if known
	// ReplaceInMS, if not zero, is the time until the healer gives up a node that does not answer.
	// It is zero if no other node could take its logs.
	ReplaceInMS int64 `json:"replace_in_ms,omitempty"`
	// The remaining fields are set only if the node answers.
	Answers          bool    `json:"answers"`
	Version          string  `json:"version,omitempty"`
	Logs             int     `json:"logs"`
	DiskBytes        int64   `json:"disk_bytes"`
	DiskBudget       int64   `json:"disk_budget_bytes"` // 0 means no limit
	Queue            int     `json:"queue"`
	RTTMicros        int64   `json:"rtt_us"` // of heartbeats from the serving node; 0 if unknown
	RecordsPerSecond float64 `json:"records_per_second"`
}

// Stage is a part of an append's latency.
type Stage int

// These are the stages. Nodes cannot see the time that an append spends in its client.
const (
	Total   Stage = iota // the sum of Shard, Device and Reply
	Network              // the round trip of a heartbeat between two nodes
	Shard                // building the batch
	Device               // committing the batch
	Reply                // queuing the acks
	Stages               // the number of stages
)

// StageNames names the stages.
var StageNames = [Stages]string{"total", "network", "shard", "device", "reply"}

// Quantiles holds the p50 and the p99 of a stage, in microseconds. Both are 0 without samples.
type Quantiles [2]int64

// Latency holds the latency by stage, and the distribution of the total.
type Latency struct {
	Stages    [Stages]Quantiles `json:"stages_us"` // in the order of StageNames
	Histogram []Bucket          `json:"histogram"`
}

// Bucket counts the append requests that took longer than the previous bucket's bound, and at most
// as long as its own.
type Bucket struct {
	UpToMicros int64  `json:"up_to_us"`
	Count      uint64 `json:"count"`
}

// Point is the latency at one time.
type Point struct {
	Unix   int64             `json:"t"`
	Stages [Stages]Quantiles `json:"us"`
}

// LogRow is one of the worst logs.
type LogRow struct {
	Name            string  `json:"name"`
	Whole           string  `json:"whole,omitempty"` // of which the log is a part
	Epoch           uint64  `json:"epoch"`
	UnarchivedBytes uint64  `json:"unarchived_bytes"`
	OldestMS        int64   `json:"oldest_unarchived_ms"`
	Rate            float64 `json:"appends_per_second"`
	Risk            Risk    `json:"risk,omitzero"`         // zero if no finding is about the log
	LagUnknown      bool    `json:"lag_unknown,omitempty"` // the log is down, and no node reports it
}

// Bill estimates the cost of requests and transfer since the nodes started. It leaves out machines,
// storage, and the requests that clients send directly to the object store.
type Bill struct {
	Prices     string     `json:"prices"` // the name of the price table
	Currency   string     `json:"currency"`
	Lines      []BillLine `json:"lines"`
	Total      float64    `json:"total"`
	PerHour    float64    `json:"per_hour"`
	Appends    float64    `json:"appends"`
	PerMillion float64    `json:"per_million_appends"` // 0 without appends
}

// BillLine is one kind of request, or the transfer into one zone.
type BillLine struct {
	What    string  `json:"what"`
	Bytes   bool    `json:"bytes,omitempty"` // Count and PerHour are bytes, not requests
	Count   uint64  `json:"count"`
	PerHour float64 `json:"per_hour"`
	Cost    float64 `json:"cost"`
}

// Detail describes one log. LSNs and epochs are as in 'btrlog log info'.
type Detail struct {
	Name       string  `json:"name"`
	ID         string  `json:"id"`
	Epoch      uint64  `json:"epoch"`
	Opener     string  `json:"opener,omitempty"` // the last client that opened the log, except for maintenance
	Nodes      int     `json:"n"`
	Quorum     int     `json:"qw"`
	TrimBefore uint64  `json:"trim_before"`
	Archived   Offset  `json:"archived_through"` // this and the next two: see FindOffsets
	Committed  Offset  `json:"committed"`
	Tail       Offset  `json:"tail"`
	Epochs     []Epoch `json:"epochs"` // the latest, newest first
	Copies     []Copy  `json:"ensemble"`
	Kind       string  `json:"kind,omitempty"` // this and Label are from the log's mark
	Label      string  `json:"label,omitempty"`
	Holds      []Hold  `json:"holds,omitempty"`
	// Whole names the log that has the Parts. It is empty if this log stands alone.
	Whole   string   `json:"whole,omitempty"`
	Parts   []string `json:"parts,omitempty"`
	Missing []string `json:"missing_parts,omitempty"`
}

// Hold keeps a log's records from an LSN on.
type Hold struct {
	Name    string    `json:"name"`
	From    uint64    `json:"from"`
	Holder  string    `json:"holder"`
	Renewed time.Time `json:"renewed"`
}

// Epoch is an entry of a log's history.
type Epoch struct {
	Epoch uint64 `json:"epoch"`
	Start uint64 `json:"start"`
}

// Copy is a log on one node.
type Copy struct {
	Node      string    `json:"node"`
	Zone      string    `json:"zone,omitempty"`
	Problem   string    `json:"problem,omitempty"` // if set, the remaining fields are unknown
	Activated uint64    `json:"activated"`
	Archived  uint64    `json:"archived_through"`
	Committed uint64    `json:"committed"`
	Highest   uint64    `json:"highest"`
	Gaps      int       `json:"gaps"`               // missing or damaged ranges
	Segments  []Segment `json:"segments,omitempty"` // the latest, newest first
}

// Segment is a range of records on a node's disk, and the place of the first one.
type Segment struct {
	Epoch  uint64 `json:"epoch"`
	First  uint64 `json:"first"`
	Last   uint64 `json:"last"`
	File   string `json:"file"` // relative to the node's data directory
	Offset int64  `json:"offset"`
}
