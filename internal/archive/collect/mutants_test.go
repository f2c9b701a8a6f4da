//go:build btrlog_mutants

package collect

import "testing"

func TestMutantNeverAgain(t *testing.T) { testStalledCreator(t, true) }
