// Command mutate measures the tests by small mechanical changes to the files that guard data. It
// draws these mutants from a seed, and runs the nearest tests and then the world on each.
//
// Call it through "make mutate". It leaves the checkout as it is, because the compiler gets each
// mutant as an overlay. The well-known tools for Go run only the tests of the changed package,
// while most of ours are in other packages and modules.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"
)

type options struct {
	seed    uint64
	count   int
	only    string
	list    bool
	limit   time.Duration
	control bool
}

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "mutate:", err)
		os.Exit(1)
	}
}

func run(args []string) error {
	o, err := parse(args)
	if err != nil {
		return err
	}
	mutants, err := draw(os.DirFS("."), areas, o.seed, o.count)
	if err == nil {
		mutants, err = choose(mutants, o.only)
	}
	if err != nil {
		return err
	}

	if o.list {
		for _, m := range mutants {
			fmt.Println(m)
		}
		return nil
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	err = o.measure(ctx, mutants)
	if ctx.Err() != nil { // a test that was killed has not failed
		return errors.New("interrupted")
	}
	return err
}

func parse(args []string) (o options, _ error) {
	f := flag.NewFlagSet("make mutate", flag.ExitOnError)
	f.Uint64Var(&o.seed, "seed", 1, "decides which mutants are drawn")
	f.IntVar(&o.count, "count", 20, "the number of mutants")
	f.StringVar(&o.only, "only", "", "the numbers or areas of the mutants to try, with commas between them")
	f.BoolVar(&o.list, "list", false, "only print the mutants")
	f.DurationVar(&o.limit, "limit", 3*time.Minute, "the time after which a mutant counts as not caught")
	f.BoolVar(&o.control, "control", true, "first run the tests without a mutant; -control=false leaves that out")
	_ = f.Parse(args) // it exits on an error

	switch {
	case f.NArg() > 0:
		return o, fmt.Errorf("%q is no flag; choose mutants with -only, and write -control=false", f.Arg(0))
	case o.count < 1:
		return o, errors.New("-count must be at least 1")
	case o.limit <= 0:
		return o, errors.New("-limit must be positive")
	}
	return o, nil
}

// choose keeps the mutants whose number or area is in a list. An empty list keeps all.
func choose(mutants []mutant, list string) ([]mutant, error) {
	if list == "" {
		return mutants, nil
	}
	isCalled := func(m mutant, word string) bool { return word == strconv.Itoa(m.number) || word == m.area.name }
	words := strings.Split(list, ",")
	for _, word := range words {
		if !slices.ContainsFunc(mutants, func(m mutant) bool { return isCalled(m, word) }) {
			return nil, fmt.Errorf("none of the %d mutants of -count has the number or the area %q; the areas are %s",
				len(mutants), word, strings.Join(areaNames(), ", "))
		}
	}
	return slices.DeleteFunc(mutants, func(m mutant) bool {
		return !slices.ContainsFunc(words, func(word string) bool { return isCalled(m, word) })
	}), nil
}

func areaNames() (names []string) {
	for _, a := range areas {
		names = append(names, a.name)
	}
	return names
}

func (o options) measure(ctx context.Context, mutants []mutant) error {
	var checked []*area
	numbers := map[fate][]string{}
	for _, m := range mutants {
		if o.control && !slices.Contains(checked, m.area) {
			fmt.Printf("running the tests of %s without a mutant\n", m.area.name)
			if err := m.area.check(ctx); err != nil {
				return err
			}
			checked = append(checked, m.area)
		}

		fmt.Println(m)
		began := time.Now()
		result, err := m.try(ctx, o.limit)
		if err = errors.Join(err, ctx.Err()); err != nil {
			return err
		}
		fmt.Printf("    %s after %.0f s %s\n", result.fate, time.Since(began).Seconds(), result.evidence)
		numbers[result.fate] = append(numbers[result.fate], strconv.Itoa(m.number))
	}

	tried := len(mutants) - len(numbers[invalid])
	fmt.Printf("the tests have caught %d of %d mutants of seed %d\n", len(numbers[wasCaught]), tried, o.seed)
	for _, f := range []fate{survived, undecided} {
		if len(numbers[f]) > 0 {
			fmt.Printf("%s: make mutate MUTATE='-seed %d -count %d -only %s'\n", f, o.seed, o.count,
				strings.Join(numbers[f], ","))
		}
	}
	return nil
}
