// Package violation marks the failures of tests that mean lost or changed data. Such a failure
// counts even if it never repeats, so its test gets no second run.
package violation

import "fmt"

// Word begins the text of every violation. lab/ci looks for it in the output of a failed test.
const Word = "VIOLATION"

// Errorf is like [fmt.Errorf], and marks the error as a violation.
func Errorf(format string, args ...any) error {
	return fmt.Errorf("%s %w", Word, fmt.Errorf(format, args...))
}
