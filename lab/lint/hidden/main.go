// Command hidden runs [lint.HiddenStatements] on the Go files that its arguments name. It must run
// in the root of the checkout, and exits with 1 if it finds any.
package main

import (
	"fmt"
	"log"
	"os"

	"github.com/btrlog/btrlog/lab/lint"
)

func main() {
	log.SetFlags(0)
	if len(os.Args) == 1 {
		log.Fatal("usage: go run ./lab/lint/hidden $(.ci/lint-new list)")
	}
	tree, err := lint.Load(os.DirFS("."))
	if err != nil {
		log.Fatal(err)
	}
	problems := lint.HiddenStatements(tree, os.Args[1:])
	for _, p := range problems {
		fmt.Println(p)
	}
	if len(problems) > 0 {
		os.Exit(1)
	}
}
