package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/base/input"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/objstore"
)

// Exit codes. They are documented in the root command's help.
const (
	ExitOK      = 0
	ExitFailure = 1
	ExitUsage   = 2
)

// usageError reports an invalid command line. The command has not done anything yet.
type usageError struct{ err error }

func (e *usageError) Error() string { return e.err.Error() }
func (e *usageError) Unwrap() error { return e.err }

// Usagef returns an error about the command line, which exits with code 2.
func Usagef(format string, args ...any) error { return &usageError{fmt.Errorf(format, args...)} }

// AsUsage turns an error, if there is one, into a usage error.
func AsUsage(err error) error {
	if err != nil {
		return &usageError{err}
	}
	return nil
}

// valueError reports an argument that is invalid for this log, such as an LSN beyond its tail. It
// has the same exit code as btrlog.ErrInvalid.
type valueError struct{ error }

// AsBadValue marks err as the fault of an argument that is invalid for this log.
func AsBadValue(err error) error { return valueError{err} }

func (valueError) Is(target error) bool { return target == btrlog.ErrInvalid }

// errHelpShown ends a command that printed its help because no subcommand was given.
var errHelpShown = errors.New("help was shown")

// ExitError sets the exit code of a command that has already printed its result.
type ExitError struct{ Code int }

func (e *ExitError) Error() string { return fmt.Sprintf("exit code %d", e.Code) }

// Coded gives an error its own exit code.
type Coded struct {
	Err  error
	Code int
}

func (e *Coded) Error() string { return e.Err.Error() }
func (e *Coded) Unwrap() error { return e.Err }

// hinted attaches specific advice to an error. The hint replaces the default advice for the error's
// kind.
type hinted struct {
	err  error
	hint string
}

// Hint returns err with the advice to print instead of the usual one.
func Hint(err error, hint string) error { return &hinted{err, hint} }

func (e *hinted) Error() string { return e.err.Error() }
func (e *hinted) Unwrap() error { return e.err }

// Report prints err as one line and returns the exit code.
func Report(stderr io.Writer, cmd *cobra.Command, err error) int {
	var usage *usageError
	var exit *ExitError
	switch {
	case err == nil:
		return ExitOK
	case errors.Is(err, errHelpShown):
		return ExitUsage
	case errors.As(err, &exit):
		return exit.Code
	case errors.As(err, &usage):
		fmt.Fprintf(stderr, "btrlog: %s; see '%s --help'\n", OneLine(err.Error()), cmd.CommandPath())
		return ExitUsage
	}
	line := OneLine(Message(err))
	hint := Advice(err)
	if h := (*hinted)(nil); !errors.As(err, &h) || h.hint == "" {
		hint = cmp.Or(AdviceOnAccess(cmd, err), hint)
	}
	if hint == "" {
		hint = noSuchLog(cmd, err)
	}
	if hint != "" {
		line += "; " + hint
	}
	fmt.Fprintf(stderr, "btrlog: %s\n", input.Escape(line))
	if c := (*Coded)(nil); errors.As(err, &c) {
		return c.Code
	}
	if errors.Is(err, btrlog.ErrInvalid) && !isHalfway(err) {
		return ExitUsage // an invalid name or option
	}
	return ExitFailure
}

// OneLine joins a message into one line. It removes the client's "btrlog: " prefix, because report
// already prints the program's name. It also hides tokens and keys.
func OneLine(s string) string {
	s = strings.TrimPrefix(withoutSecrets(s), "btrlog: ")
	s = strings.ReplaceAll(s, ": btrlog: ", ": ")
	return input.Escape(strings.Join(strings.FieldsFunc(s, func(r rune) bool { return r == '\n' || r == '\r' }), "; "))
}

// Message returns the text of err, without the parts that lower layers repeat.
func Message(err error) string {
	var e *btrlog.Error
	if !errors.As(err, &e) {
		return err.Error()
	}
	short := *e
	short.Err = cause(e.Err, e.Kind)
	// Keep any text that wraps the client's error.
	return strings.Replace(err.Error(), e.Error(), short.Error(), 1)
}

// cause unwraps err past the errors that only repeat kind.
func cause(err, kind error) error {
	for {
		var e *btrlog.Error
		var m *meta.Error
		switch {
		case errors.As(err, &e) && e.Kind == kind:
			err = e.Err
		case errors.As(err, &m) && slices.Contains(plainKinds, m.Kind) && m.Err != nil:
			err = m.Err
		case m != nil && slices.Contains(plainKinds, m.Kind):
			return nil
		default:
			return err
		}
	}
}

// plainKinds are the metadata error kinds that the client's error kind already expresses.
var plainKinds = []error{meta.ErrNotFound, meta.ErrExists, meta.ErrInvalid, meta.ErrFenced, meta.ErrUnavailable}

// RunAgain is part of each Advice that tells the user to repeat the command. A command that is not
// safe to repeat looks for it, and adds a warning.
const RunAgain = "run the command again"

const adviceOnMissing = "start the missing nodes, then " + RunAgain

// Advice suggests what the user can do about a client error.
func Advice(err error) string {
	var h *hinted
	if errors.As(err, &h) {
		return h.hint
	}
	if objstore.ColdClass(err) != "" {
		return "remove the bucket's lifecycle rule, and move the objects back to a class that can be read at once"
	}
	if errors.Is(err, btrlog.ErrDenied) {
		return "" // see AdviceOnAccess
	}
	if errors.Is(err, btrlog.ErrOverloaded) {
		return RunAgain + " later; an administrator can check the quota with 'btrlog tenant show'"
	}
	if errors.Is(err, objstore.ErrDenied) {
		return "the object store denied the request; check its permissions, and the keys for it"
	}
	var e *btrlog.Error
	if !errors.As(err, &e) {
		return ""
	}
	switch e.Kind {
	case btrlog.ErrExists:
		return "choose another name"
	case btrlog.ErrKey:
		if e.Log != "" && e.From == 0 {
			return "give the log's key file with --key-file, or --key-file= if the log is not encrypted"
		}
	case btrlog.ErrHeld:
		if e.Op == "delete" && e.From == 0 {
			return "'btrlog log protect --remove' ends a protection"
		}
		return "wait for the hold's owner, or see 'btrlog log release --help'"
	case btrlog.ErrTampered:
		return "find out who can write to the nodes and the object store"
	case btrlog.ErrFenced:
		if errors.Is(err, btrlog.ErrReadOnly) {
			return "" // the error names the new home
		}
		return "another writer owns the log now; " + RunAgain + " only if you want to take the log back"
	case btrlog.ErrWriterActive:
		return "nothing was changed; stop that writer first if you want to take the log over"
	case btrlog.ErrUnavailable:
		silent := errors.Is(err, meta.ErrUnavailable) || errors.Is(err, meta.ErrUnknown) ||
			errors.Is(err, context.DeadlineExceeded)
		switch {
		case len(e.Incompatible) == len(e.Missing) && len(e.Missing) > 0:
			return "" // the error already explains each node, and waiting does not help
		case len(e.Replaced) > 0:
			return adviceOnReplaced(e)
		case errors.Is(e, protocol.ErrNoSpace): // more nodes would fill up too
			return "'btrlog cluster status' shows whose disk is full and why nothing is archived; " +
				RunAgain + " when there is space"
		case len(e.Missing) > 0:
			return adviceOnMissing
		case silent:
			return RunAgain + " when the nodes and the object store answer; " +
				"'btrlog cluster status' shows their state"
		}
	case btrlog.ErrDataLoss:
		if e.Epoch != 0 { // an accepted loss
			return fmt.Sprintf("this cluster has given them up; --from %d starts after them", e.To+1)
		}
		return fmt.Sprintf("bring back the nodes that held them, or restore the objects: "+
			"'btrlog archive verify --deep %s' shows what is missing or damaged in the archive", e.Log)
	}
	return ""
}

// adviceOnReplaced gives advice for nodes whose disks were replaced. These nodes already run, so
// waiting does not help. The log can adopt them only when enough of its original disks are
// reachable.
func adviceOnReplaced(e *btrlog.Error) string {
	var silent, pairs []string
	for _, n := range e.Missing {
		if !slices.Contains(e.Replaced, n) {
			silent = append(silent, n)
		}
	}
	for _, n := range e.Replaced {
		pairs = append(pairs, "--node "+n+"="+n)
	}
	adopt := fmt.Sprintf("'btrlog log replace %s %s' adopts the new disks", e.Log, strings.Join(pairs, " "))
	if len(silent) > 0 {
		return "start " + strings.Join(silent, ", ") + "; then " + adopt
	}
	return "bring back one of the original disks of " + strings.Join(e.Replaced, ", ") +
		"; with enough of them " + adopt +
		"; if they are lost for good, see 'btrlog log recover --help'"
}

// noSuchLog gives advice for a log that does not exist.
func noSuchLog(cmd *cobra.Command, err error) string {
	var e *btrlog.Error
	if !errors.As(err, &e) || e.Kind != btrlog.ErrNotFound || e.Log == "" || e.From != 0 {
		return ""
	}
	switch {
	case SuggestsCreate.of(cmd):
		return fmt.Sprintf("'btrlog log list' shows the logs, 'btrlog log create %s' creates it", e.Log)
	case SuggestsList.of(cmd):
		return "'btrlog log list' shows the logs"
	}
	return ""
}

// ErrInterrupted means that a signal arrived before the command finished.
var ErrInterrupted = errors.New("interrupted")

// outcomeError marks an error that describes the command's full outcome. Such an error is not
// replaced by a plain "interrupted" after a signal.
type outcomeError struct{ error }

// AsOutcome marks err as a description of the command's full outcome.
func AsOutcome(err error) error { return outcomeError{err} }

func (s outcomeError) Unwrap() error { return s.error }

func hasOutcome(err error) bool {
	var s outcomeError
	return errors.As(err, &s)
}
