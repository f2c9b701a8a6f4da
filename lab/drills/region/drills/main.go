// Command drills runs the drills of two regions. "make test-region" runs it. It needs root.
package main

import "github.com/btrlog/btrlog/lab/drills/region"

func main() { region.Main(region.Drills) }
