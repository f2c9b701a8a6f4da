//go:build !linux

package vfs

// mappedFile and appendWindow do nothing outside Linux.
type (
	mappedFile   struct{}
	appendWindow struct{}
)

func (*mappedFile) close()    {}
func (*appendWindow) forget() {}
func (*appendWindow) close()  {}
