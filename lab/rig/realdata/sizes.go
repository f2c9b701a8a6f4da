package realdata

import (
	"errors"
	"math/rand/v2"
	"strconv"
)

// Sizes lists the sizes that a benchmark's records have in turn. It implements flag.Value.
type Sizes []int

// SizesUsage describes a flag of the type Sizes.
const SizesUsage = `size of a record, or "mixed" for those of a database's log`

// Set accepts one size, or "mixed" for mostly small records, some pages, and a few large records.
func (s *Sizes) Set(text string) error {
	if text == "mixed" {
		*s = mixed()
		return nil
	}
	size, err := strconv.Atoi(text)
	if err != nil || size < 1 || size > 1<<20 {
		return errors.New(`give a number of bytes from 1 to 1048576, or "mixed"`)
	}
	*s = Sizes{size}
	return nil
}

func mixed() Sizes {
	r := rand.New(rand.NewPCG(1, 1))
	s := make(Sizes, 1000)
	for i, place := range r.Perm(len(s)) {
		switch {
		case i%200 == 0:
			s[place] = 64 << 10
		case i%20 == 0:
			s[place] = 8 << 10
		default:
			s[place] = 32 + r.IntN(200)
		}
	}
	return s
}

// String returns what Set accepts.
func (s Sizes) String() string {
	if len(s) == 1 {
		return strconv.Itoa(s[0])
	}
	return "mixed"
}

// Mean returns the mean size, rounded up.
func (s Sizes) Mean() int {
	sum := 0
	for _, size := range s {
		sum += size
	}
	return (sum + len(s) - 1) / len(s)
}
