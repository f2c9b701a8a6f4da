//go:build nogcs

package main

import "github.com/btrlog/btrlog/internal/cli"

func init() { cli.LeftOut["gs"] = "nogcs" }
