package csi

import (
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"syscall"
	"time"
)

// tellEvery is how often long work reports its progress.
const tellEvery = 5 * time.Second

// giveToGroup does what a kubelet does for an fsGroup with the policy OnRootMismatch: it lets a
// group use all files, unless the top directory shows that this was done. The kubelet itself would
// visit every file each time that it repeats the publication, under the running database.
//
// No pod has the volume yet, so nothing can replace a file by a link meanwhile.
func giveToGroup(top string, group int, logger *slog.Logger) error {
	info, err := os.Lstat(top)
	if err != nil {
		return err
	}
	if int(info.Sys().(*syscall.Stat_t).Gid) == group && info.Mode() == modeForGroup(info) {
		return nil
	}
	files := 0
	told := time.Now()
	err = filepath.WalkDir(top, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || path == top {
			return err
		}
		files++
		if time.Since(told) > tellEvery {
			told = time.Now()
			logger.Info("giving the files to the pod's fsGroup", "files", files)
		}
		info, err := entry.Info()
		if err != nil {
			return err
		}
		return share(path, info, group)
	})
	if err != nil {
		return err
	}
	// The top directory comes last, so that an interrupted walk is repeated.
	return share(top, info, group)
}

func modeForGroup(info fs.FileInfo) fs.FileMode {
	if info.IsDir() {
		return info.Mode() | 0o770 | fs.ModeSetgid
	}
	return info.Mode() | 0o660
}

func share(path string, info fs.FileInfo, group int) error {
	if err := os.Lchown(path, -1, group); err != nil || info.Mode().Type() == fs.ModeSymlink {
		return err
	}
	return os.Chmod(path, modeForGroup(info))
}
