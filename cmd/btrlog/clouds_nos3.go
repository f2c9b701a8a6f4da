//go:build nos3

package main

import "github.com/btrlog/btrlog/internal/cli"

func init() { cli.LeftOut["s3"] = "nos3" }
