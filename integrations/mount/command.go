package mount

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// The codes with which a shell reports these mistakes.
const (
	exitSyntax   = 2
	exitNotFound = 127
)

// checkCommand returns an error if the shell would certainly fail to start Config.Exec. It runs
// before anybody is fenced, so it cannot see the programs in the mount at dir.
func checkCommand(ctx context.Context, command, dir string) error {
	if command == "" {
		return nil
	}
	refuse := func(code int, reason string) error {
		return &refusedCommand{fmt.Sprintf("cannot run the command, so the log was not mounted: %s", reason), code}
	}
	syntax := exec.CommandContext(ctx, "/bin/sh", "-n", "-c", command)
	out, err := syntax.CombinedOutput()
	if syntax.ProcessState.ExitCode() > 0 {
		return refuse(exitSyntax, strings.TrimSpace(string(out)))
	}
	if err != nil {
		return fmt.Errorf("checking the command: %w", err)
	}
	inMount := func(path string) bool {
		path, err := resolve(path)
		return err != nil || strings.HasPrefix(path+"/", dir+"/")
	}
	for _, program := range programsOf(command) {
		if !strings.Contains(program, "/") {
			// The shell also knows its keywords and built-in commands.
			lookup := exec.CommandContext(ctx, "/bin/sh", "-c", `command -v "$0"`, program)
			if lookup.Run() != nil && ctx.Err() == nil &&
				!slices.ContainsFunc(filepath.SplitList(os.Getenv("PATH")), inMount) {
				return refuse(exitNotFound, program+" is not in PATH")
			}
		} else if _, err := exec.LookPath(program); err != nil && !inMount(program) && !isBehindLink(program) {
			return refuse(exitNotFound, err.Error())
		}
	}
	return nil
}

// isBehindLink reports whether a path leads through a dangling link, which may point into the
// mount.
func isBehindLink(path string) bool {
	for ; path != filepath.Dir(path); path = filepath.Dir(path) {
		if _, err := os.Readlink(path); err == nil {
			if _, err := os.Stat(path); err != nil {
				return true
			}
		}
	}
	return false
}

// refusedCommand is a CommandError for a command that was never started.
type refusedCommand struct {
	message string
	code    int
}

func (e *refusedCommand) Error() string { return e.message }
func (e *refusedCommand) Unwrap() error { return &CommandError{e.code} }

var (
	plainWord = regexp.MustCompile(`^[\w./+:,=@-]+$`)
	// goesOn matches the operators after which a command may succeed without its first program.
	goesOn = regexp.MustCompile(`[;|\n]|[^&>]&([^&]|$)`)
	// setprivSwitches are the options of setpriv that take no value and leave PATH alone.
	setprivSwitches = []string{"--init-groups", "--clear-groups", "--keep-groups", "--no-new-privs", "--nnp", "--"}
)

// programsOf returns the first program of a shell command, and those to which it only hands over.
// It stops at anything that it does not fully understand.
func programsOf(command string) (programs []string) {
	words := strings.Fields(command)
	if i := slices.IndexFunc(words, func(w string) bool { return !plainWord.MatchString(w) }); i >= 0 {
		words = words[:i]
	}
	if goesOn.MatchString(command) || strings.Contains(command, "PATH=") || strings.Contains(command, "(") {
		return nil
	}
	for len(words) > 0 && words[0][0] != '-' {
		program := words[0]
		words = words[1:]
		if strings.Contains(program, "=") {
			continue
		}
		programs = append(programs, program)
		switch filepath.Base(program) {
		case "exec", "env":
		case "setpriv":
			for len(words) > 1 && strings.HasPrefix(words[0], "--") && words[0] != "--reset-env" {
				if !strings.Contains(words[0], "=") && !slices.Contains(setprivSwitches, words[0]) {
					words = words[1:]
				}
				words = words[1:]
			}
		case "runuser": // It may change PATH, so only a path can be checked.
			if len(words) < 4 || words[0] != "-u" || words[2] != "--" || !filepath.IsAbs(words[3]) {
				return programs
			}
			words = words[3:]
		default:
			return programs
		}
	}
	return programs
}
