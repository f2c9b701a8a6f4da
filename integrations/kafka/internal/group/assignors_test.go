package group

import (
	"math/rand/v2"
	"slices"
	"testing"
)

// assign also tests that each partition has exactly one owner, which subscribes to it.
func assign(t *testing.T, name string, wishes []wish) map[Partition]int {
	t.Helper()
	audiences := audiencesOf(wishes)
	owners := map[Partition]int{}
	for member, target := range assignors[name](wishes) {
		wishes[member].had = target
		for _, p := range target {
			a := audiences[p.Topic]
			if _, twice := owners[p]; twice || !slices.Contains(a.members, member) || p.Index >= a.topic.Partitions {
				t.Fatalf("%s gives %v to member %d", name, p, member)
			}
			owners[p] = member
		}
	}
	all := 0
	for _, a := range audiences {
		all += int(a.topic.Partitions)
	}
	if len(owners) != all {
		t.Fatalf("%s assigns %d of %d partitions", name, len(owners), all)
	}
	return owners
}

func TestAJoinMovesPartitionsOnlyToTheNewMember(t *testing.T) {
	topics := []Topic{{ID: [16]byte{1}, Partitions: 47}, {ID: [16]byte{2}, Partitions: 13}}
	var wishes []wish
	var before map[Partition]int
	for newest := range 70 {
		wishes = append(wishes, wish{topics: topics})
		after := assign(t, "uniform", wishes)
		for p, owner := range after {
			if owner != before[p] && owner != newest {
				t.Fatalf("member %d has joined, and %v moves from %d to %d", newest, p, before[p], owner)
			}
		}
		before = after
	}

	for len(wishes) > 1 {
		wishes = wishes[:len(wishes)-1]
		after := assign(t, "uniform", wishes)
		for p, owner := range before {
			if owner < len(wishes) && after[p] != owner {
				t.Fatalf("member %d has left, and %d loses %v", len(wishes), owner, p)
			}
		}
		before = after
	}
}

func TestMixedSubscriptionsAreBalanced(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 0))
	wishes := make([]wish, 9)
	for range 300 {
		w := &wishes[random.IntN(len(wishes))]
		w.topics = nil
		for _, id := range random.Perm(6)[:random.IntN(4)] {
			w.topics = append(w.topics, Topic{ID: [16]byte{byte(id + 1)}, Partitions: int32(1 + id*id)})
		}
		assign(t, "range", slices.Clone(wishes))
		audiences := audiencesOf(wishes)
		for p, owner := range assign(t, "uniform", wishes) {
			for _, other := range audiences[p.Topic].members {
				if len(wishes[other].had)+1 < len(wishes[owner].had) {
					t.Fatalf("member %d has %v, although %d has far less", owner, p, other)
				}
			}
		}
	}
}

func TestRangesKeepEqualTopicsTogether(t *testing.T) {
	topics := []Topic{{ID: [16]byte{1}, Partitions: 7}, {ID: [16]byte{2}, Partitions: 7}}
	for p, owner := range assign(t, "range", slices.Repeat([]wish{{topics: topics}}, 3)) {
		if want := []int{0, 0, 0, 1, 1, 2, 2}[p.Index]; owner != want {
			t.Errorf("member %d has %v, want %d", owner, p, want)
		}
	}
}
