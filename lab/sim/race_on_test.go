//go:build race

package sim

// raced reduces the number of seeds. The race detector makes a seed ten times slower and has little
// to find, since events run one at a time. "make check-sim" runs all seeds without it.
const raced = true
