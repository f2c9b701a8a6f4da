package postgres

import (
	"errors"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"unicode"
)

// defaultLog is the log of a command without --log.
const defaultLog = "postgres"

// hookCommand is a call of 'btrlog pg' in a hook.
type hookCommand struct {
	name  string // such as "promote"
	words []string
	// masked means that a shell may report success although the call fails.
	masked bool
	// scripted means that it is part of a shell's script, which takes any further arguments.
	scripted bool
}

// log returns the value of the last --log.
func (c hookCommand) log() string {
	log := defaultLog
	for i, word := range c.words {
		if value, ok := strings.CutPrefix(word, "--log="); ok {
			log = value
		} else if word == "--log" && i+1 < len(c.words) {
			log = c.words[i+1]
		}
	}
	return log
}

// splitWords splits a command as Patroni does, with a shell's quoting. If shell is true, each of
// the shell's operators is a word, and comments are left out.
func splitWords(line string, shell bool) (words []string, err error) {
	var word strings.Builder
	var quote rune
	var inWord, escaped, inOperator, inComment bool
	end := func() {
		if inWord {
			words = append(words, word.String())
		}
		word.Reset()
		inWord = false
	}

	for _, r := range strings.TrimLeftFunc(line, unicode.IsSpace) {
		if inComment = inComment && r != '\n'; inComment {
			continue
		}
		bare := shell && quote == 0 && !escaped
		if operator := bare && strings.ContainsRune(";&|\n", r); operator != inOperator {
			end()
			inOperator = operator
		}

		switch {
		case escaped:
			if quote == '"' && r != '"' && r != '\\' {
				word.WriteRune('\\')
			}
			word.WriteRune(r)
			escaped = false
		case r == '\\' && quote != '\'':
			escaped = true
			inWord = true
		case quote != 0 && r == quote:
			quote = 0
		case quote == 0 && (r == '\'' || r == '"'):
			quote = r
			inWord = true
		case bare && r == '#' && !inWord:
			inComment = true
		case quote == 0 && !inOperator && unicode.IsSpace(r):
			end()
		default:
			word.WriteRune(r)
			inWord = true
		}
	}
	if quote != 0 || escaped {
		return nil, errors.New("a quotation is not closed")
	}
	end()
	return words, nil
}

var (
	operatorPattern = regexp.MustCompile(`^[;&|\n]+$`)
	// redirectPattern matches the word before the & of "2>&1".
	redirectPattern = regexp.MustCompile(`[<>]$`)
	// shellPattern and scriptFlagPattern match a call such as "bash -ec".
	shellPattern      = regexp.MustCompile(`^(ba|da|z|k|a)?sh$`)
	scriptFlagPattern = regexp.MustCompile(`^-[a-z]*c$`)
)

// wrappers run the rest of their arguments, and return its exit code.
var wrappers = []string{"env", "envdir", "exec", "nice", "ionice", "timeout", "sudo", "runuser", "flock", "setpriv"}

// commandsIn finds the calls of 'btrlog pg' in a line that a shell runs, or that Patroni runs
// without one.
func commandsIn(line string, shell bool) (commands []hookCommand, err error) {
	words, err := splitWords(line, shell)
	for err == nil && len(words) > 0 {
		end := len(words)
		for i := end - 1; shell && i >= 0; i-- {
			if operatorPattern.MatchString(words[i]) && (i == 0 || !redirectPattern.MatchString(words[i-1])) {
				end = i
			}
		}

		var found []hookCommand
		found, err = commandsOf(words[:end], shell)
		for _, c := range found {
			c.masked = c.masked || masks(words[end:])
			commands = append(commands, c)
		}
		words = words[min(end+1, len(words)):]
	}
	return commands, err
}

// masks reports whether the rest of a script can hide the failure of the command before it.
func masks(rest []string) bool {
	for i, word := range rest {
		if !operatorPattern.MatchString(word) || i > 0 && redirectPattern.MatchString(rest[i-1]) {
			continue
		}
		next := rest[i+1:]
		switch operator := strings.TrimSpace(word); {
		case operator == "||" && len(next) > 0 && next[0] == "exit":
			return len(next) > 1 && next[1] == "0"
		case operator == "&", operator != "&&" && len(next) > 0:
			return true
		}
	}
	return false
}

// commandsOf takes the words of one program.
func commandsOf(words []string, shell bool) ([]hookCommand, error) {
	for shell && len(words) > 0 && strings.Contains(words[0], "=") { // variables
		words = words[1:]
	}
	for i, word := range words {
		program, args := filepath.Base(word), words[i+1:]
		if shellPattern.MatchString(program) {
			script := slices.IndexFunc(args, scriptFlagPattern.MatchString) + 1
			if script == 0 || script == len(args) {
				return nil, nil
			}
			return commandsIn(args[script], true)
		}
		if group := slices.Index(args, "pg"); strings.HasPrefix(program, "btrlog") && group >= 0 {
			for _, name := range args[group+1:] {
				if name == "promote" || name == "restore" || name == "wal-get" {
					return []hookCommand{{name: name, words: args, scripted: shell}}, nil
				}
			}
		}
		if !slices.Contains(wrappers, filepath.Base(words[0])) {
			break
		}
	}
	return nil, nil
}
