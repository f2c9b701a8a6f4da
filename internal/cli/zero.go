package cli

import (
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/pflag"

	"github.com/btrlog/btrlog/internal/base/input"
)

// The libraries take Go's zero value to mean "the default". A user who types 0 means something
// else: none, at once, or no limit. And an empty text is usually a variable that was not set. So
// each flag declares what its zero is, with RefuseZero or AllowZero. A test holds every new flag to
// that.

// zeroMark names the annotation that holds a flag's ZeroRule.
const zeroMark = "btrlog_zero"

// ZeroRule says what a flag does with 0, an empty text or the time at the start of year 1.
type ZeroRule string

// The rules. An undeclared one is empty.
const (
	ZeroRefused ZeroRule = "refused"
	ZeroAllowed ZeroRule = "allowed"
)

// ZeroRuleOf returns the rule that a flag has declared.
func ZeroRuleOf(f *pflag.Flag) ZeroRule { return ZeroRule(strings.Join(f.Annotations[zeroMark], "")) }

// RefuseZero makes flags refuse their zero value, and negative ones, from any source.
func RefuseZero(flags *pflag.FlagSet, names ...string) {
	for _, name := range names {
		mark(flags.Lookup(name), zeroMark, string(ZeroRefused))
	}
}

// AllowZero declares that the command does what a user would expect of these flags' zero value.
func AllowZero(flags *pflag.FlagSet, names ...string) {
	for _, name := range names {
		mark(flags.Lookup(name), zeroMark, string(ZeroAllowed))
	}
}

// refusingZero adds the check of RefuseZero to a flag's function for its plain form, which may be
// nil.
func refusingZero(f *pflag.Flag, plain func(string) (string, error)) func(string) (string, error) {
	kind := f.Value.Type()
	return func(s string) (_ string, err error) {
		typed := s
		if plain != nil {
			s, err = plain(s)
		}
		if err != nil && strings.HasPrefix(kind, "uint") { // that error would offer 0
			if n, notWhole := input.Int(typed, 64); notWhole != nil {
				err = notWhole
			} else if n <= 0 {
				s, err = "0", nil
			}
		}
		if err != nil {
			return "", err
		}
		if err := checkNotZero(kind, s); err != nil {
			return "", fmt.Errorf("%w; give a value, or leave the flag out", err)
		}
		return s, nil
	}
}

// checkNotZero leaves a text that cannot be read to the flag itself.
func checkNotZero(kind, text string) error {
	positive := true
	switch kind {
	case "string", "stringArray", "stringSlice":
		if input.Unquote(text) == "" {
			return errors.New("it is empty")
		}
	case "time":
		var m Moment
		if m.Set(text) == nil && m.IsZero() {
			return errors.New("that is a program's way to say that it has no time")
		}
	case "duration":
		d, err := input.Duration(text)
		positive = err != nil || d > 0
	case "size":
		n, err := input.Size(text)
		positive = err != nil || n > 0
	default:
		n, err := input.Float(text)
		positive = err != nil || n > 0
	}
	if !positive {
		return errors.New("it must be more than 0")
	}
	return nil
}
