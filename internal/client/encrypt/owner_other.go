//go:build !unix

package encrypt

import (
	"io/fs"
	"os"
)

// copyOwner does nothing, because the new file inherits its access rights from the directory.
func copyOwner(*os.File, fs.FileInfo) error { return nil }
