//go:build noazure

package main

import "github.com/btrlog/btrlog/internal/cli"

func init() { cli.LeftOut["az"] = "noazure" }
