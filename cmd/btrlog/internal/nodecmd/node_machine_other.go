//go:build !linux

package nodecmd

// bootID returns nothing, so the host name stands for the machine.
func bootID() (id, doubt string) { return "", "" }
