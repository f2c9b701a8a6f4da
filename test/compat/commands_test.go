package compat

import (
	"encoding/json"
	"regexp"
	"strings"
	"testing"
)

// A name counts only while the help shows it.
func TestCommandsFlagsAndKeys(t *testing.T) {
	t.Parallel()
	offered := func(t *testing.T, tr *tree) facts {
		s := newShell(t)
		found := facts{}
		walkCommands(s, tr, "", found)
		addSettings(s, tr, found)
		return found
	}
	was := offered(t, last)
	atLeast(t, 500, len(was), "facts about commands, flags and keys")
	judge(t, "commands", was.lostIn(offered(t, head)))
}

var (
	flagLine    = regexp.MustCompile(`(?m)^ {2,6}(?:-(\w), )?--([\w-]+)( \S+)?  +(.*(?:\n {12,}.*)*)`)
	flagDefault = regexp.MustCompile(`\(default ("[^"]*"|[^ ,)]+)(?:,[^()]*)?\)$`)
	variable    = regexp.MustCompile(`\bBTRLOG_[A-Z0-9_]+`)
)

// addHelp adds the facts in a command's help. A default that the help gives in words is not
// compared.
func addHelp(command, help string, found facts) {
	found[command] = "command"
	_, flags, _ := strings.Cut(help, "Flags:\n")
	for _, m := range flagLine.FindAllStringSubmatch(flags, -1) {
		flag := command + " --" + m[2]
		found[flag] = "switch"
		if m[3] != "" {
			found[flag] = "takes a value"
		}
		if m[1] != "" {
			found[command+" -"+m[1]] = "--" + m[2]
		}
		if d := flagDefault.FindStringSubmatch(strings.Join(strings.Fields(m[4]), " ")); d != nil {
			found[flag+" (default)"] = d[1]
		}
	}
}

func walkCommands(s *shell, tr *tree, path string, found facts) {
	help := s.run(tr.btrlog, path+" --help")
	addHelp("btrlog"+path, help, found)
	if !strings.Contains(help, " [command]\n") {
		return
	}
	// The completion lists the subcommands in one form, however the help groups them.
	list, err := s.command(s.t.Context(), tr.btrlog, append(strings.Fields("__complete"+path), "")...).Output()
	check(s.t, err)
	for line := range strings.Lines(string(list)) {
		if name, _, ok := strings.Cut(line, "\t"); ok && name != "help" {
			walkCommands(s, tr, path+" "+name, found)
		}
	}
}

// addSettings adds the configuration's keys with their defaults, and its environment variables.
func addSettings(s *shell, tr *tree, found facts) {
	var config struct{ Settings []struct{ Key, Value string } }
	check(s.t, json.Unmarshal([]byte(s.run(tr.btrlog, "config show --json")), &config))
	atLeast(s.t, 15, len(config.Settings), "keys")
	for _, setting := range config.Settings {
		found["key "+setting.Key] = setting.Value
	}
	for _, name := range variable.FindAllString(s.run(tr.btrlog, "config template"), -1) {
		found["variable "+name] = ""
	}
}
