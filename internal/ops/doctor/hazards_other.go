//go:build !linux

package doctor

import "github.com/btrlog/btrlog/internal/base/hazard"

// dirHazards finds none, because only Linux lists its mounts in a file.
func dirHazards(string, string, sharing) []hazard.Found { return nil }
