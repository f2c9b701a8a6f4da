package vfs

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"
	"syscall"
)

// SectorBytes implements Sectored.
func (o *osFile) SectorBytes() int {
	const unknown = 4096 // the usual size today
	var fs syscall.Statfs_t
	var st syscall.Stat_t
	if syscall.Fstatfs(o.fd, &fs) != nil || syscall.Fstat(o.fd, &st) != nil {
		return unknown
	}
	if fs.Type == tmpfsMagic {
		return sectorBytes
	}
	dev := uint64(st.Dev)
	device := fmt.Sprintf("/sys/dev/block/%d:%d", dev>>8&0xfff|dev>>32&^0xfff, dev&0xff|dev>>12&0xffffff00)
	for _, disk := range [...]string{device, device + "/.."} { // a partition has no queue of its own
		text, _ := os.ReadFile(disk + "/queue/physical_block_size")
		if n, err := strconv.Atoi(strings.TrimSpace(string(text))); err == nil && n >= sectorBytes && n&(n-1) == 0 {
			return n
		}
	}
	return unknown
}

// Rewrite implements Rewriter. It compares the cache with a direct read, so that it overwrites no
// page that is already safe. Evicting the pages instead would destroy their only copy, and would
// miss those that another process has mapped. ext4 may also fail to read an evicted range at all.
func (o *osFile) Rewrite(from, to int64) error {
	disk, err := openOS(o.f.Name(), os.O_RDONLY, ReadOnly|Direct)
	if err == nil {
		defer func() { _ = disk.Close() }()
	} else if !errors.Is(err, ErrNoDirect) {
		return err
	}
	const step, page = 256 << 10, 4096
	buf, err := syscall.Mmap(-1, 0, 2*step, syscall.PROT_READ|syscall.PROT_WRITE, syscall.MAP_ANON|syscall.MAP_PRIVATE)
	if err != nil {
		return os.NewSyscallError("mmap", err)
	}
	defer func() { _ = syscall.Munmap(buf) }()
	onDisk := func(cached []byte, off int64) bool {
		if disk == nil {
			return false
		}
		n, _ := disk.ReadAt(buf[:(len(cached)+page-1)&^(page-1)], off)
		return n >= len(cached) && bytes.Equal(buf[:len(cached)], cached)
	}
	for off := from &^ (page - 1); off < to; off += step {
		n, err := o.ReadAt(buf[step:step+min(step, to-off)], off)
		if err != nil && err != io.EOF {
			return err
		}
		cached := buf[step : step+n]
		if onDisk(cached, off) {
			continue
		}
		for i := 0; i < n; i += page {
			if p := cached[i:min(n, i+page)]; !onDisk(p, off+int64(i)) {
				if _, err := o.WriteAt(p, off+int64(i)); err != nil {
					return err
				}
			}
		}
	}
	return nil
}
