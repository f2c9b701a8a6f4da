package cli

import (
	"errors"
	"math"
	"strconv"
	"strings"

	"github.com/btrlog/btrlog/notation"
)

// shareFlags take a share such as 20%. Each has the function that turns a percentage into the
// flag's own unit, in which a bare number is read.
var shareFlags = map[string]func(percent float64) (string, error){
	"gc-percent": asWholePercent,
	"keep-free":  asWholePercent,
	"use":        asFraction,
}

func asWholePercent(percent float64) (string, error) {
	if percent != math.Trunc(percent) {
		return "", errors.New("a whole percentage is needed, such as 20%")
	}
	return strconv.FormatFloat(percent, 'f', 0, 64), nil
}

func asFraction(percent float64) (string, error) {
	return strconv.FormatFloat(percent/100, 'f', -1, 64), nil
}

// orShare adds shares to the function for the plain form of a numeric flag.
func orShare(flag string, number func(string) (string, error)) func(string) (string, error) {
	return func(text string) (string, error) {
		if !strings.Contains(text, "%") {
			return number(text)
		}
		percent, err := notation.Percent(text)
		if err != nil {
			return "", err
		}
		return shareFlags[flag](percent)
	}
}
