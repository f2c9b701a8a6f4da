// Command drills runs the drills of two regions. "make test-region" runs it. It needs root.
package main

import "github.com/btrlog/btrlog/test/drills/region"

func main() { region.Main(region.Drills) }
