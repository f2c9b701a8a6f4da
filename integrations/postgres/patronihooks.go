package postgres

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

const (
	hooksCheck = "hooks"
	prePromote = "pre_promote"
	// dynamicCache is the file in the data directory in which Patroni keeps the settings that its
	// members share.
	dynamicCache = "patroni.dynamic.json"

	copyHook = "add the pre_promote hook of deploy/patroni/patroni.yml to the section postgresql"
)

// CheckPatroni reads a Patroni member's configuration as Patroni does, from a file or a directory.
// It checks that a failover runs 'btrlog pg promote', and that every hook names the given log. It
// returns an error only if it cannot read the path.
func CheckPatroni(path, log string) ([]Finding, error) {
	config, err := readPatroni(path)
	if err != nil && !errors.Is(err, errPatroniRefuses) {
		return nil, err
	}
	return examineHooks(path, log, config, err), nil
}

// CheckHooks is like CheckPatroni for the text of one file, which it calls by the given name.
func CheckHooks(name, text, log string) []Finding {
	config, err := parsePatroni(name, text)
	return examineHooks(name, log, config, err)
}

// hookExam is the check of one member's configuration.
type hookExam struct {
	examiner
	name   string
	config section
	// server is the section postgresql that is in effect: the member's own over the shared one.
	server section
	// guessed means that the shared settings are those with which the cluster was to be created.
	guessed bool
}

func examineHooks(name, log string, config section, refusal error) []Finding {
	if refusal != nil {
		var e examiner
		e.add(Problem, hooksCheck, "%v", refusal).fix("correct the file; 'patroni --validate-config' checks it")
		return e.findings
	}
	return newHookExam(name, log, config).sorted()
}

// newHookExam returns a check that is complete.
func newHookExam(name, log string, config section) *hookExam {
	e := &hookExam{examiner: examiner{Source: Source{Log: log}}, name: name, config: config, server: section{}}
	maps.Copy(e.server, e.shared().at("postgresql"))
	maps.Copy(e.server, config.at("postgresql"))
	e.checkPrePromote()
	e.checkScriptLogs(name, e.server.at("recovery_conf").text("restore_command"))
	e.checkMethods("bootstrap", config.at("bootstrap"))
	e.checkMethods("postgresql", e.server)
	return e
}

// shared returns the settings that 'patronictl edit-config' changes.
func (e *hookExam) shared() section {
	if dir := e.config.at("postgresql").text("data_dir"); dir != "" {
		text, _ := os.ReadFile(filepath.Join(dir, dynamicCache)) // Another user or host cannot read it.
		if cached, err := parseSection(string(text)); err == nil {
			return cached
		}
	}
	e.guessed = true
	return e.config.at("bootstrap", "dcs")
}

func (e *hookExam) checkPrePromote() {
	commands, err := commandsIn(e.server.text(prePromote), false)
	if err != nil {
		e.add(Problem, hooksCheck, "Patroni cannot run the pre_promote of %s, because %v", e.name, err).fix(copyHook)
		return
	}
	i := slices.IndexFunc(commands, func(c hookCommand) bool { return c.name == "promote" })
	if i < 0 {
		var hint string
		if elsewhere := findPromote(e.config, ""); elsewhere != "" && elsewhere != "postgresql."+prePromote {
			hint = fmt.Sprintf("; Patroni does not run %s before a promotion", elsewhere)
		}
		e.add(Problem, hooksCheck, "%s does not run 'btrlog pg promote' as postgresql.pre_promote, "+
			"so a failover can lose commits%s", e.name, hint).fix(copyHook)
		return
	}

	promote := commands[i]
	e.checkHookLog(e.name, promote)
	if _, own := e.config.at("postgresql")[prePromote]; !own && e.guessed {
		e.add(Warning, hooksCheck, "%s has pre_promote only in bootstrap.dcs, which Patroni reads only when it "+
			"creates the cluster", e.name).fix("check that 'patronictl show-config' has it, or " + copyHook)
	}
	if promote.masked {
		e.add(Problem, hooksCheck, "the pre_promote of %s can succeed although 'btrlog pg promote' fails, "+
			"so a failover can lose commits", e.name).fix("make it the script's last command, or add '|| exit 1'")
	}
	dir := e.server.text("data_dir")
	namesDir := func(word string) bool {
		return strings.Contains(word, "$") || withoutLinks(absolute(word)) == withoutLinks(absolute(dir))
	}
	if dir != "" && !slices.ContainsFunc(promote.words, namesDir) {
		e.add(Warning, hooksCheck, "the pre_promote of %s does not name its data_dir %s, so this member may be "+
			"unable to become the primary", e.name, dir).fix("give 'btrlog pg promote' that directory")
	}
}

// absolute resolves a path against this process's directory, which stands in for Patroni's.
func absolute(path string) string {
	if resolved, err := filepath.Abs(path); err == nil {
		return resolved
	}
	return filepath.Join("/", path)
}

// findPromote returns the path of the first setting that calls 'btrlog pg promote', or "".
func findPromote(s section, prefix string) string {
	for _, key := range slices.Sorted(maps.Keys(s)) {
		if strings.Contains(s.text(key), "pg promote") {
			return prefix + key
		}
		if found := findPromote(s.at(key), prefix+key+"."); found != "" {
			return found
		}
	}
	return ""
}

// methodKeys are those of a method that Patroni does not pass on as flags.
var methodKeys = []string{
	"command", "no_params", "no_leader", "keep_data", "keep_existing_recovery_conf", "recovery_conf",
}

// checkMethods examines the ways to create a data directory. One that is not in use yet counts too,
// because it is enabled only after a disaster.
func (e *hookExam) checkMethods(path string, parent section) {
	for _, name := range slices.Sorted(maps.Keys(parent)) {
		method := parent.at(name)
		e.checkScriptLogs(e.name, method.at("recovery_conf").text("restore_command"))

		commands, _ := commandsIn(method.text("command"), false) // It may be another tool's.
		for _, c := range commands {
			for key := range method {
				if !slices.Contains(methodKeys, key) && !c.scripted {
					c.words = append(slices.Clip(c.words), "--"+key+"="+method.text(key))
				}
			}
			e.checkHookLog(e.name, c)
			if !method.isSet("no_params") && !c.scripted {
				e.add(Warning, hooksCheck, "Patroni adds flags to %s.%s of %s, which 'btrlog pg %s' refuses",
					path, name, e.name, c.name).fix("add no_params: true to that method")
			}
		}
	}
}

// checkScriptLogs takes a line for a shell.
func (e *examiner) checkScriptLogs(where, line string) {
	commands, _ := commandsIn(line, true) // The server reports a line that the shell refuses.
	for _, c := range commands {
		e.checkHookLog(where, c)
	}
}

func (e *examiner) checkHookLog(where string, c hookCommand) {
	e.calls = append(e.calls, c.call(where))
	if named := c.log(); named != e.Log {
		e.add(Problem, hooksCheck, "%s runs 'btrlog pg %s' on log %q, and not on %q", where, c.name, named, e.Log).
			fix("give that command --log %s, on every member", e.Log)
	}
}
