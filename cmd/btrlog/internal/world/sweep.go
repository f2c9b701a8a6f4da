package world

import (
	"slices"
	"testing"
)

// sweep is a command that is stopped at each of its moments in turn.
type sweep struct {
	// stage has the steps before the command, from "world" on.
	stage []string
	// line is the command. It is about the log a in the east, and may create b.
	line string
	// intrusions, if not nil, replace those of plainIntrusions.
	intrusions [][]string
}

// inEast completes a command line.
func inEast(line string) string { return words("btrlog", line, flag("store", storeURL("east"))) }

// plainStage has one log with archived and unarchived records, and a live writer.
func plainStage(setup string, more ...string) []string {
	return append([]string{
		words("world", setup),
		inEast("log create a --segment=64KiB"),
		"append alice east a --count=12 --size=8192",
	}, more...)
}

// plainIntrusions is all that may happen to the logs of a command while it waits.
func plainIntrusions() (all [][]string) {
	for _, name := range []string{"a", "b"} {
		all = append(all, []string{
			inEast("log delete " + name + " --yes"),
			inEast("log create " + name),
			"append bob east " + name + " --count=20",
		})
	}
	return append(all,
		[]string{inEast("log hold a audit")},
		[]string{inEast("log protect a")},
		[]string{inEast("log mark a --kind=shop --yes")},
		[]string{inEast("log trim a --before=11")},
		[]string{"append alice east a --count=2"},
		[]string{"append bob east a --count=2"},
		[]string{"append bob east b --count=2"},
	)
}

// Sweeps returns a script for each command, each of its moments, and each intrusion or a kill. It
// first runs each command undisturbed, to count its moments.
func Sweeps(t *testing.T, o Options) (scripts []Script) {
	for _, f := range features() {
		if f.unmended && !o.Unmended || len(o.With) > 0 && !o.wants(f) {
			continue
		}
		for _, s := range f.sweeps {
			scripts = append(scripts, s.scripts(t)...)
		}
	}
	return scripts
}

func (s sweep) scripts(t *testing.T) (scripts []Script) {
	// No command has a moment 0.
	undisturbed := Script(slices.Concat(s.stage, []string{words("pause 0", s.line)}))
	result := Run(t, undisturbed)
	if result.Failure != nil {
		return []Script{undisturbed}
	}

	if result.moments == 0 {
		t.Errorf("%s makes no request to a bucket", s.line)
	}
	if result.missedMoment {
		t.Errorf("%s takes more than %v, so intrusions miss its later moments", s.line, operatorPatience)
	}

	intrusions := s.intrusions
	if intrusions == nil {
		intrusions = plainIntrusions()
	}

	for moment := 1; moment <= result.moments; moment++ {
		scripts = append(scripts, slices.Concat(s.stage, []string{words("kill", moment, s.line)}))
		for _, intrusion := range intrusions {
			scripts = append(scripts,
				slices.Concat(s.stage, []string{words("pause", moment, s.line)}, intrusion, []string{"resume"}))
		}
	}
	return scripts
}
