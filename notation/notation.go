// Package notation reads sizes, shares, durations, booleans and sockets as all of BtrLog does, so
// that a program's own settings can take the same forms. docs/OPERATIONS.md describes them.
//
// Spaces around a value do not count. Errors do not repeat the value; the caller knows where it
// stands, and checks its range.
package notation

import (
	"errors"
	"math"
	"strings"
	"time"

	"github.com/btrlog/btrlog/internal/base/input"
)

// Size reads a number of bytes, such as 4096, 4Gi or 1.5 GB. GB is 10⁹ bytes; Gi and GiB are 2³⁰. A
// bare G is refused, because tools disagree about it.
func Size(text string) (int64, error) { return input.Size(text) }

// Duration reads 0, or a sum of numbers with units, such as 1h30m, 1w or "90 days". A day has 24
// hours. It accepts all that [time.ParseDuration] does, negative durations too.
func Duration(text string) (time.Duration, error) { return input.Duration(text) }

// Bool reads true, t, yes, y, on or 1, and their opposites, in small or capital letters.
func Bool(text string) (bool, error) { return input.Bool(text) }

// Percent reads a share such as 20%, and returns the number before the sign. It refuses a bare
// number, which could be a fraction too.
func Percent(text string) (float64, error) {
	number, hasSign := strings.CutSuffix(input.Trim(text), "%")
	percent, err := input.Float(number)
	if !hasSign || err != nil || percent < 0 || math.IsNaN(percent) || math.IsInf(percent, 0) {
		return 0, errors.New("a share such as 20% is needed")
	}
	return percent, nil
}

// Socket returns the path of a Unix socket that is given as a path, as unix:///path or as
// unix:/path. A plain path stays as it is, even with spaces around it.
func Socket(text string) (string, error) {
	scheme, rest, isURL := strings.Cut(input.Trim(text), ":/")
	if !isURL || strings.Contains(scheme, "/") {
		return text, nil
	}
	if input.Word(scheme) != "unix" {
		return "", errors.New("a Unix socket is needed; write /path or unix:///path")
	}

	// Some tools read unix://run/a.sock as a relative path, and others as an absolute one.
	path := strings.TrimPrefix(rest, "//")
	if path == "" || strings.HasPrefix(path, "/") {
		return "", errors.New("write three slashes and the full path, as in unix:///run/csi.sock")
	}
	return "/" + path, nil
}
