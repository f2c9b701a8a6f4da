package group

import (
	"cmp"
	"maps"
	"slices"
)

// wish is one member's part of an assignor's input.
type wish struct {
	topics []Topic
	had    []Partition // its last target
}

// assignors give each partition to exactly one of its subscribers. They return a target for each
// wish.
var assignors = map[string]func([]wish) [][]Partition{"uniform": assignUniformly, "range": assignRanges}

// preferredAssignor returns the one that most members ask for.
func preferredAssignor(members []*consumer) string {
	votes := map[string]int{}
	for _, m := range members {
		votes[m.Assignor]++
	}
	if votes["range"] > votes["uniform"] {
		return "range"
	}
	return "uniform"
}

// audience is a topic, and the indexes of its subscribers in rising order.
type audience struct {
	topic   Topic
	members []int
}

func audiencesOf(wishes []wish) map[[16]byte]audience {
	all := map[[16]byte]audience{}
	for i, w := range wishes {
		for _, t := range w.topics {
			all[t.ID] = audience{topic: t, members: append(all[t.ID].members, i)}
		}
	}
	return all
}

// assignRanges gives a member the same numbers in all topics that have the same size and
// subscribers, so that it can join their records.
func assignRanges(wishes []wish) [][]Partition {
	targets := make([][]Partition, len(wishes))
	for id, a := range audiencesOf(wishes) {
		next := int32(0)
		for i, member := range a.members {
			left := int32(len(a.members) - i)
			for range (a.topic.Partitions - next + left - 1) / left {
				targets[member] = append(targets[member], Partition{Topic: id, Index: next})
				next++
			}
		}
	}
	return targets
}

// assignUniformly evens out the members' numbers of partitions, and moves as few as it can.
func assignUniformly(wishes []wish) [][]Partition {
	b := balance{audiences: audiencesOf(wishes), targets: make([][]Partition, len(wishes))}
	isKept := map[Partition]bool{}
	for member, w := range wishes {
		for _, p := range w.had {
			a := b.audiences[p.Topic]
			if _, wants := slices.BinarySearch(a.members, member); wants && p.Index < a.topic.Partitions && !isKept[p] {
				isKept[p] = true
				b.targets[member] = append(b.targets[member], p)
			}
		}
	}

	// The topics with the least choice go first.
	fewerMembers := func(x, y audience) int {
		return cmp.Or(cmp.Compare(len(x.members), len(y.members)), slices.Compare(x.topic.ID[:], y.topic.ID[:]))
	}
	for _, a := range slices.SortedFunc(maps.Values(b.audiences), fewerMembers) {
		for index := range a.topic.Partitions {
			if p := (Partition{Topic: a.topic.ID, Index: index}); !isKept[p] {
				to := slices.MinFunc(a.members, b.byLoad)
				b.targets[to] = append(b.targets[to], p)
			}
		}
	}

	for b.evenOut() {
	}
	return b.targets
}

// balance is a uniform assignment in progress.
type balance struct {
	audiences map[[16]byte]audience
	targets   [][]Partition
}

func (b balance) byLoad(x, y int) int { return cmp.Compare(len(b.targets[x]), len(b.targets[y])) }

// evenOut reports whether it has moved a partition. It always takes from the busiest member, so
// that none gives away what it would have to get back.
func (b balance) evenOut() (moved bool) {
	donors := make([]int, len(b.targets))
	for i := range donors {
		donors[i] = i
	}
	for len(donors) > 0 {
		busiest := slices.MaxFunc(donors, b.byLoad)
		if b.relieve(busiest) {
			moved = true
		} else {
			donors = slices.DeleteFunc(donors, func(member int) bool { return member == busiest })
		}
	}
	return moved
}

// relieve moves one partition to a member that has at least two fewer, if there is one.
func (b balance) relieve(from int) bool {
	var tried [16]byte
	for i, p := range slices.Backward(b.targets[from]) {
		if p.Topic == tried {
			continue
		}
		tried = p.Topic
		to := slices.MinFunc(b.audiences[p.Topic].members, b.byLoad)
		if len(b.targets[to])+1 < len(b.targets[from]) {
			b.targets[from] = slices.Delete(b.targets[from], i, i+1)
			b.targets[to] = append(b.targets[to], p)
			return true
		}
	}
	return false
}
