package nodecmd

import (
	"os"
	"strings"
	"syscall"
)

// bootID returns the id of the kernel's present run. If that may be the container's own, it also
// says why.
func bootID() (id, doubt string) {
	const (
		dir       = "/proc/sys/kernel/random/"
		path      = dir + "boot_id"
		procMagic = 0x9fa0
	)
	text, _ := os.ReadFile(path)
	again, _ := os.ReadFile(path)
	id = strings.TrimSpace(string(text))
	var fs syscall.Statfs_t
	switch _, noPool := os.Stat(dir + "poolsize"); {
	case id == "":
		return "", path + " is hidden"
	case syscall.Statfs(path, &fs) != nil || fs.Type != procMagic || string(again) != string(text):
		// LXC and systemd-nspawn mount a file there. One that changes is no id either.
		return id, "its container has replaced " + path
	case noPool != nil:
		// Every Linux has that file. gVisor imitates /proc without it, and makes up the id.
		return id, "its sandbox makes up " + path
	}
	return id, ""
}
