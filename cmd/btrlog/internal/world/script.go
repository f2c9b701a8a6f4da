package world

import (
	"fmt"
	"strconv"
	"strings"
	"time"
)

// Script is what happens in one world. Its first step is "world", whose flags set the world up.
type Script []string

// Parse reads a script. It ignores empty lines and those that begin with #.
func Parse(text string) (script Script) {
	for step := range strings.Lines(text) {
		step = strings.TrimSpace(step)
		if step != "" && !strings.HasPrefix(step, "#") {
			script = append(script, step)
		}
	}
	return script
}

func (s Script) String() string { return strings.Join(s, "\n") + "\n" }

// line is a step, or the rest of one. Its flags have the form --name=value, or --name for true.
type line struct {
	all   []string
	words []string // those that are no flags
	flags map[string]string
}

// malformed is the panic for a step that somebody has mistyped. Run reports it.
type malformed string

func parseLine(text string) line {
	l := line{all: strings.Fields(text), flags: map[string]string{}}
	for _, word := range l.all {
		flag, isFlag := strings.CutPrefix(word, "--")
		if !isFlag {
			l.words = append(l.words, word)
			continue
		}
		name, value, hasValue := strings.Cut(flag, "=")
		if !hasValue {
			value = "true"
		}
		l.flags[name] = value
	}
	return l
}

func (l line) String() string { return strings.Join(l.all, " ") }

// after returns the line without its first n words, which must precede all flags.
func (l line) after(n int) line { return parseLine(strings.Join(l.all[min(n, len(l.all)):], " ")) }

func (l line) word(i int) string {
	if i >= len(l.words) {
		panic(malformed(fmt.Sprintf("%q has too few words", l)))
	}
	return l.words[i]
}

func (l line) has(flag string) bool { return l.flags[flag] != "" }

// number returns the value of a flag, or the fallback without one.
func (l line) number(flag string, fallback int) int {
	if !l.has(flag) {
		return fallback
	}
	return parsed(strconv.Atoi(l.flags[flag]))
}

// duration returns the value of a flag, or zero without one.
func (l line) duration(flag string) time.Duration {
	if !l.has(flag) {
		return 0
	}
	return parsed(time.ParseDuration(l.flags[flag]))
}

func parsed[T any](value T, err error) T {
	if err != nil {
		panic(malformed(err.Error()))
	}
	return value
}

// setup is the shape of a world.
type setup struct {
	regions int
	nodes   int // in each region
	disks   int // of each node
	maxLogs int // of each shard; zero means the node's default
	// latency is the time that the store takes for a request.
	latency time.Duration
	secure  bool
	// networkLag is added to each round trip, and diskLag to each synced write.
	networkLag, diskLag time.Duration
	// packBytes is the size at which nodes close a pack. Zero means their default.
	packBytes int
	// clocks is how far the first bucket's clock is ahead of the hosts'. The second one's is behind
	// by as much, and the third one's ahead again.
	clocks time.Duration
	// luck decides which unsynced writes survive a power failure.
	luck int
}

func parseSetup(l line) setup {
	return setup{
		regions: l.number("regions", 1),
		nodes:   l.number("nodes", 3),
		disks:   l.number("disks", 1),
		maxLogs: l.number("max-logs", 0),
		latency: l.duration("latency"),
		secure:  l.has("secure"),

		packBytes: l.number("pack-bytes", 0),
		clocks:    l.duration("clocks"),
		luck:      l.number("luck", 0),

		networkLag: l.duration("network-lag"),
		diskLag:    l.duration("disk-lag"),
	}
}
