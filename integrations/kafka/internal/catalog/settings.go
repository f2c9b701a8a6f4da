package catalog

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/btrlog/btrlog/integrations/kafka/internal/batch"
	"github.com/btrlog/btrlog/integrations/kafka/internal/partition"
)

// Settings holds what was set for a topic.
type Settings map[string]string

// Setting describes one of Kafka's settings for topics.
type Setting struct {
	Default     string
	Type        kmsg.ConfigType
	least, most int64
	choices     string
}

const forever = "9223372036854775807"

func long(value string, least int64) Setting {
	return Setting{Default: value, Type: kmsg.ConfigTypeLong, least: least, most: math.MaxInt64}
}

func integer(value string, least, most int64) Setting {
	return Setting{Default: value, Type: kmsg.ConfigTypeInt, least: least, most: most}
}

// choice takes the allowed words, of which the first is the default.
func choice(kind kmsg.ConfigType, choices string) Setting {
	return Setting{Default: strings.Fields(choices)[0], Type: kind, choices: choices}
}

// Known has Kafka's defaults.
var Known = map[string]Setting{
	"cleanup.policy":                  choice(kmsg.ConfigTypeList, "delete compact"),
	"retention.ms":                    long("604800000", -1),
	"retention.bytes":                 long("-1", math.MinInt64),
	"max.message.bytes":               integer("1048588", 0, math.MaxInt32),
	"message.timestamp.type":          choice(kmsg.ConfigTypeString, "CreateTime LogAppendTime"),
	"message.timestamp.before.max.ms": long(forever, 0),
	"message.timestamp.after.max.ms":  long("3600000", 0),
	"delete.retention.ms":             long("86400000", 0),
	"min.compaction.lag.ms":           long("0", 0),
	"max.compaction.lag.ms":           long(forever, 1),
	"min.cleanable.dirty.ratio":       {Default: "0.5", Type: kmsg.ConfigTypeDouble},
	"segment.bytes":                   integer("1073741824", 14, math.MaxInt32),
	"segment.ms":                      long("604800000", 1),
	MinInSync:                         integer("1", 1, math.MaxInt32),
	// Kafka 3 has this one for both directions.
	"message.timestamp.difference.max.ms": long(forever, 0),

	// The rest have no effect here. They concern a broker's files and replicas, share groups, or
	// how it compresses.
	"compression.type":               choice(kmsg.ConfigTypeString, "producer uncompressed gzip snappy lz4 zstd"),
	"compression.gzip.level":         integer("-1", -1, 9),
	"compression.lz4.level":          integer("9", 1, 17),
	"compression.zstd.level":         integer("3", -131072, 22),
	"unclean.leader.election.enable": choice(kmsg.ConfigTypeBoolean, "false true"),
	"preallocate":                    choice(kmsg.ConfigTypeBoolean, "false true"),
	"segment.index.bytes":            integer("10485760", 4, math.MaxInt32),
	"index.interval.bytes":           integer("4096", 0, math.MaxInt32),
	"segment.jitter.ms":              long("0", 0),
	"file.delete.delay.ms":           long("60000", 0),
	"flush.messages":                 long(forever, 1),
	"flush.ms":                       long(forever, 0),
	"local.retention.ms":             long("-2", -2),
	"local.retention.bytes":          long("-2", -2),
	"max.decompressed.message.bytes": integer("2147483639", 1, 2147483639),
	"remote.copy.lag.ms":             long("0", -1),
	"remote.copy.lag.bytes":          long("-1", -1),
	"remote.storage.enable":          choice(kmsg.ConfigTypeBoolean, "false true"),
	"remote.log.copy.disable":        choice(kmsg.ConfigTypeBoolean, "false true"),
	"remote.log.delete.on.disable":   choice(kmsg.ConfigTypeBoolean, "false true"),
	"message.downconversion.enable":  choice(kmsg.ConfigTypeBoolean, "true false"),
	"message.format.version":         {Default: "3.0-IV1", Type: kmsg.ConfigTypeString},

	"errors.deadletterqueue.group.enable":     choice(kmsg.ConfigTypeBoolean, "false true"),
	"leader.replication.throttled.replicas":   {Type: kmsg.ConfigTypeList},
	"follower.replication.throttled.replicas": {Type: kmsg.ConfigTypeList},
}

// maxValue limits the text of a setting. A list of replicas may name each partition.
const maxValue = math.MaxInt16

// Items splits a value of the type list.
func Items(list string) []string { return strings.Fields(strings.ReplaceAll(list, ",", " ")) }

// Set checks a value, and stores it.
func (s Settings) Set(name string, value *string) error {
	k, known := Known[name]
	if !known || value == nil {
		return fmt.Errorf("%w The setting %.100q is unknown, or has no value", kerr.InvalidConfig, name)
	}
	text := strings.TrimSpace(*value)
	if k.Type == kmsg.ConfigTypeBoolean {
		text = strings.ToLower(text)
	}
	valid := false
	words := Items(text)
	switch {
	case k.choices == "" && (k.Type == kmsg.ConfigTypeList || k.Type == kmsg.ConfigTypeString):
		valid = len(text) <= maxValue && utf8.ValidString(text)
	case len(text) > 100: // never valid
	case k.choices != "":
		unknown := func(word string) bool { return !slices.Contains(Items(k.choices), word) }
		text = strings.Join(words, ",")
		valid = !slices.ContainsFunc(words, unknown) &&
			(len(words) == 1 || k.Type == kmsg.ConfigTypeList)
	case k.Type == kmsg.ConfigTypeDouble:
		n, err := strconv.ParseFloat(text, 64)
		valid = err == nil && n >= 0 && n <= 1
	default:
		n, err := strconv.ParseInt(text, 10, 64)
		valid = err == nil && n >= k.least && n <= k.most
	}
	if !valid {
		return fmt.Errorf("%w The setting %s cannot be %.100q; it takes %s", kerr.InvalidConfig, name, *value,
			cmp.Or(strings.ReplaceAll(k.choices, " ", " or "), "a number such as "+k.Default))
	}
	s[name] = text
	return nil
}

// Get returns a value or its default.
func (s Settings) Get(name string) string {
	if value, set := s[name]; set {
		return value
	}
	return Known[name].Default
}

func (s Settings) number(name string) int64 {
	n, _ := strconv.ParseInt(s.Get(name), 10, 64) // Set has checked it
	return n
}

// timeLimit returns how far a timestamp may lie in one direction.
func (s Settings) timeLimit(name string) int64 {
	const both = "message.timestamp.difference.max.ms"
	if _, set := s[name]; !set && s[both] != "" {
		name = both
	}
	return s.number(name)
}

// Segments returns when a partition's active segment ends.
func (s Settings) Segments() partition.Segments {
	return partition.Segments{Bytes: s.number("segment.bytes"), Millis: s.number("segment.ms")}
}

// Limits returns the demands on a batch that arrives now.
func (s Settings) Limits(now int64) batch.Limits {
	r := batch.Limits{
		MaxBytes:  min(s.number("max.message.bytes"), batch.MaxBytes),
		NeedsKeys: strings.Contains(s.Get("cleanup.policy"), "compact"),
		Earliest:  now - s.timeLimit("message.timestamp.before.max.ms"),
		Latest:    now + min(s.timeLimit("message.timestamp.after.max.ms"), math.MaxInt64-now),
	}
	if s.Get("message.timestamp.type") == "LogAppendTime" {
		r.AppendTime = now
	}
	return r
}

// Policy returns the settings for retention and compaction.
func (s Settings) Policy() partition.Policy {
	cleanup := s.Get("cleanup.policy")
	ratio, _ := strconv.ParseFloat(s.Get("min.cleanable.dirty.ratio"), 64) // Set has checked it
	return partition.Policy{
		Delete: strings.Contains(cleanup, "delete"), Compact: strings.Contains(cleanup, "compact"),
		KeepTime: s.number("retention.ms"), KeepBytes: s.number("retention.bytes"),
		MinLag: s.number("min.compaction.lag.ms"), MaxLag: s.number("max.compaction.lag.ms"),
		KeepTombstones: s.number("delete.retention.ms"), DirtyRatio: ratio,
	}
}
