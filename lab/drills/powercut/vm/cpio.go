package vm

import (
	"bytes"
	"fmt"
)

// Archive is an initial file system for the kernel: a cpio archive in the "newc" format.
type Archive struct {
	buf   bytes.Buffer
	inode int
}

// Add adds a file or a directory, depending on mode. A directory must be added before its contents.
func (a *Archive) Add(name string, mode uint32, data []byte) {
	a.inode++
	links := 1
	if mode&0o170000 == ModeDir {
		links = 2
	}
	fmt.Fprintf(&a.buf, "070701%08x%08x%08x%08x%08x%08x%08x%08x%08x%08x%08x%08x%08x",
		a.inode, mode, 0, 0, links, 0, len(data), 0, 0, 0, 0, len(name)+1, 0)
	a.buf.WriteString(name)
	a.buf.WriteByte(0)
	a.pad()
	a.buf.Write(data)
	a.pad()
}

// Combine these file types with permission bits to form a mode.
const (
	ModeDir  = 0o040000
	ModeFile = 0o100000
)

func (a *Archive) pad() {
	for a.buf.Len()%4 != 0 {
		a.buf.WriteByte(0)
	}
}

// Bytes finishes the archive and returns its contents.
func (a *Archive) Bytes() []byte {
	a.inode = -1
	a.Add("TRAILER!!!", 0, nil)
	for a.buf.Len()%512 != 0 {
		a.buf.WriteByte(0)
	}
	return a.buf.Bytes()
}
