package main

import (
	"fmt"
	"os"
	"unsafe"

	"golang.org/x/sys/unix"
)

// From linux/fs.h, linux/quota.h and linux/dqblk_xfs.h, which x/sys lacks.
const (
	getAttributes = 0x801c581f // FS_IOC_FSGETXATTR
	setAttributes = 0x401c5820 // FS_IOC_FSSETXATTR
	// New files and directories belong to the project of their directory.
	inheritProject = 0x200 // FS_XFLAG_PROJINHERIT

	getQuota     = 0x800007
	setQuota     = 0x800008
	projectQuota = 2
	// Only the limits of a quota are set.
	blockLimits = 1
	fileLimits  = 4
	quotaBlock  = 1024
)

// attributes is struct fsxattr.
type attributes struct {
	flags, extentSize, extents, project, copyExtentSize uint32
	_                                                   [8]byte
}

// quota is struct if_dqblk.
type quota struct {
	hardBlocks, softBlocks, usedBytes, hardFiles, softFiles, usedFiles, blockTime, fileTime uint64
	valid                                                                                   uint32
	_                                                                                       uint32
}

// volume is a directory with a project of its own in the file system's quotas.
type volume struct {
	directory *os.File
	project   uint32
}

func (v volume) ioctl(request uintptr, value *attributes) error {
	_, _, errno := unix.Syscall(unix.SYS_IOCTL, v.directory.Fd(), request, uintptr(unsafe.Pointer(value)))
	if errno != 0 {
		return fmt.Errorf("project of %s: %w", v.directory.Name(), errno)
	}
	return nil
}

func (v volume) quotactl(command uintptr, value *quota) error {
	_, _, errno := unix.Syscall6(unix.SYS_QUOTACTL_FD, v.directory.Fd(), command<<8|projectQuota,
		uintptr(v.project), uintptr(unsafe.Pointer(value)), 0, 0)
	if errno != 0 {
		return fmt.Errorf("quota of %s: %w", v.directory.Name(), errno)
	}
	return nil
}

// openVolume returns a volume without a project if create has not finished it.
func openVolume(path string) (volume, error) {
	directory, err := os.Open(path)
	if err != nil {
		return volume{}, err
	}
	v := volume{directory: directory}
	var found attributes
	if err := v.ioctl(getAttributes, &found); err != nil {
		directory.Close()
		return volume{}, err
	}
	v.project = found.project
	return v, nil
}
