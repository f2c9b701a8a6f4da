//go:build btrlog_mutants

package archive

import "testing"

// TestMutantDeleters shows that TestDeletersInAnyOrder can fail: a broken rule loses records.
func TestMutantDeleters(t *testing.T) {
	root := seed(t)
	for _, rules := range []Rules{{TrustListings: true}, {SpareLater: true}} {
		for round := uint64(0); deleteInAnyOrder(t, root+round, rules) == nil; round++ {
			if round == 1000 {
				t.Errorf("%+v loses nothing in %d rounds", rules, round)
				break
			}
		}
	}
}
