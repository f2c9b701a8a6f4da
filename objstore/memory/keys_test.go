package memory

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
)

func TestKeysAgainstAMap(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	var set keys
	model := map[string]bool{}
	for step := range 40_000 {
		key := fmt.Sprint(random.IntN(8 * runKeys))
		switch filling := step < 10_000; {
		case filling && !model[key]:
			set.add(key)
			model[key] = true
		case !filling && model[key]:
			set.remove(key)
			delete(model, key)
		}
		if step%2000 != 0 {
			continue
		}
		want := slices.DeleteFunc(slices.Sorted(maps.Keys(model)), func(k string) bool { return k < key })
		if got := slices.Collect(set.from(key)); !slices.Equal(got, want) {
			t.Fatalf("step %d: %d keys from %s on, want %d", step, len(got), key, len(want))
		}
	}
}
