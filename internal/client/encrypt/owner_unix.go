//go:build unix

package encrypt

import (
	"io/fs"
	"os"
	"syscall"
)

// copyOwner gives the new file the owner of the old one. This lets root rotate the key file of a
// service without locking the service out.
func copyOwner(to *os.File, from fs.FileInfo) error {
	st := from.Sys().(*syscall.Stat_t)
	return to.Chown(int(st.Uid), int(st.Gid))
}
