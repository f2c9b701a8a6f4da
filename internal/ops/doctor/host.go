package doctor

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"
)

// ReportPath is the HTTP path at which a node examines itself and returns a Report. The query
// parameter "limit" is the time for each check, such as 5s.
const ReportPath = "/btrlog/v1/doctor"

// Report is what a node finds out about its host and its paths to the other nodes.
type Report struct {
	Findings []Finding `json:"findings"`
	Paths    []Path    `json:"paths"`
}

// Host describes what to examine on the host of the calling process.
type Host struct {
	// Dir is a data directory, which need not exist yet. If it is empty, no disk is examined.
	Dir string
	// ExtraDirs are further data directories. All are examined at the same time.
	ExtraDirs []string
	// InNode means that the calling process is a node. The next two fields apply only then.
	InNode bool
	// Buffered means that the node was told not to use direct I/O.
	Buffered bool
	// SocketBytes is the size of the node's smallest socket buffer, as the kernel reports it.
	SocketBytes int
	// Limit bounds the time for the disk's checks. The others do not wait for anything.
	Limit time.Duration
}

// Existing returns the directory if it exists, and otherwise its nearest existing ancestor. The
// result is absolute and has no symbolic links.
func Existing(dir string) (string, error) {
	dir, err := filepath.Abs(dir)
	if err != nil {
		return "", err
	}
	info, err := os.Stat(dir)
	switch {
	case errors.Is(err, fs.ErrNotExist) && dir != filepath.Dir(dir):
		return Existing(filepath.Dir(dir))
	case err != nil:
		return "", err
	case !info.IsDir():
		return "", fmt.Errorf("%s is not a directory", dir)
	}
	return filepath.EvalSymlinks(dir)
}
