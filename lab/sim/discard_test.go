package sim

import "testing"

func TestOnlyADiscardThatHappensEndsTheWriter(t *testing.T) {
	runWorld(t, discardWorld, "Discards", "DiscardsRefused", "DiscardsOvertaken", "Reclaims", "LossReads")
}
