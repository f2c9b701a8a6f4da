package main

import (
	"path/filepath"

	"github.com/moby/sys/mountinfo"
)

// fileSystem looks up the file system of dir in the kernel's mount table.
func fileSystem(dir string) string {
	abs, err := filepath.Abs(dir)
	if err != nil {
		return "unknown"
	}
	above, _ := mountinfo.GetMounts(mountinfo.ParentsFilter(abs)) // or none
	best, name := -1, "unknown"
	for _, m := range above {
		if len(m.Mountpoint) > best {
			best, name = len(m.Mountpoint), m.FSType+" on "+m.Source
		}
	}
	return name
}
