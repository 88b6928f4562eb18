package main

import (
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"syscall"

	"golang.org/x/sys/unix"
)

const (
	// Below this part of free space, the kubelet removes images and stops pods (imagefs.available).
	evictionPercent = 15
	// Images and logs can grow by this much beside full volumes.
	growthPercent = 10
	growthMax     = 20 << 30
)

var errNoRoom = errors.New("the disk is too small")

// create makes the directory of a volume, which gets full at size. A directory that an interrupted
// call has left is completed.
func create(path string, size int64) error {
	if size <= 0 {
		return fmt.Errorf("a volume of %d bytes", size)
	}
	parent := filepath.Dir(path)
	// Only pods that have the volume may get at its files.
	if err := os.Chmod(parent, 0o700); err != nil {
		return err
	}
	if err := os.Mkdir(path, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	v, err := openVolume(path)
	if err != nil {
		return err
	}
	defer v.directory.Close()
	if err := v.limit(size); err != nil {
		return err
	}
	// Volumes that are created at the same time count each other.
	if err := checkSpace(parent); err != nil {
		return errors.Join(err, remove(path))
	}
	// Pods run as any user. The umask does not apply to chmod.
	return v.directory.Chmod(0o777)
}

// grow raises the quota of a volume. Without room, it keeps the size from before.
func grow(path string, before, size int64) error {
	v, err := openVolume(path)
	if err != nil {
		return err
	}
	defer v.directory.Close()
	var present quota
	if err := v.quotactl(getQuota, &present); err != nil {
		return err
	}
	// An interrupted call must not leave a quota without room.
	if err := checkSpace(filepath.Dir(path), quota{hardBlocks: blocksOf(size), usedBytes: present.hardBlocks * quotaBlock}); err != nil {
		return err
	}
	if err := v.limit(size); err != nil {
		return err
	}
	// Another volume may have grown at the same time.
	if err := checkSpace(filepath.Dir(path)); err != nil {
		return errors.Join(err, v.limit(before))
	}
	return nil
}

// remove deletes a volume with its files. It may be gone already.
func remove(path string) error {
	v, err := openVolume(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer v.directory.Close()
	if err := os.RemoveAll(path); err != nil {
		return err
	}
	if v.project == 0 {
		return nil
	}
	return v.quotactl(setQuota, &quota{valid: blockLimits | fileLimits})
}

// limit gives the volume a project, and the project a quota.
func (v *volume) limit(size int64) error {
	if v.project == 0 {
		info, err := v.directory.Stat()
		if err != nil {
			return err
		}
		// Inodes are unique as long as the directory exists.
		inode := info.Sys().(*syscall.Stat_t).Ino
		if inode >= math.MaxUint32 {
			return fmt.Errorf("inode %d is too large for a project", inode)
		}
		wanted := attributes{flags: inheritProject, project: uint32(inode)}
		if err := v.ioctl(setAttributes, &wanted); err != nil {
			return err
		}
		v.project = wanted.project
	}
	var disk unix.Statfs_t
	// The volume itself reports its quota.
	if err := unix.Statfs(filepath.Dir(v.directory.Name()), &disk); err != nil {
		return err
	}
	files := shareOfInodes(uint64(size), disk.Blocks*uint64(disk.Bsize), disk.Files)
	return v.quotactl(setQuota, &quota{hardBlocks: blocksOf(size), hardFiles: files, valid: blockLimits | fileLimits})
}

func blocksOf(size int64) uint64 {
	return uint64((size + quotaBlock - 1) / quotaBlock)
}

// shareOfInodes gives a volume the same part of the disk's inodes as of its bytes, so the reserve holds for both.
func shareOfInodes(size, total, inodes uint64) uint64 {
	// A limit of 0 is no limit.
	return 1 + size/max(1, total/max(1, inodes))
}

// checkSpace returns an error if the disk cannot hold all volumes of a directory and these quotas when they are full.
func checkSpace(parent string, quotas ...quota) error {
	var disk unix.Statfs_t
	if err := unix.Statfs(parent, &disk); err != nil {
		return err
	}
	entries, err := os.ReadDir(parent)
	if err != nil {
		return err
	}
	for _, entry := range entries {
		v, err := openVolume(filepath.Join(parent, entry.Name()))
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return err
		}
		var found quota
		if v.project != 0 {
			err = v.quotactl(getQuota, &found)
		}
		v.directory.Close()
		if err != nil {
			return err
		}
		quotas = append(quotas, found)
	}
	blockSize := uint64(disk.Bsize)
	shared := disk.Blocks * blockSize
	// A disk of their own needs no reserve for images and logs.
	if _, err := os.Stat(filepath.Join(parent, "lost+found")); err == nil {
		shared = 0
	}
	if missing := missingSpace(shared, disk.Bavail*blockSize, quotas); missing > 0 {
		return fmt.Errorf("%w: %d MiB more are needed", errNoRoom, (missing+1<<20-1)>>20)
	}
	return nil
}

// missingSpace returns the bytes that a disk lacks for full volumes and the reserve.
func missingSpace(total, free uint64, quotas []quota) uint64 {
	needed := total/100*evictionPercent + min(total/100*growthPercent, growthMax)
	for _, quota := range quotas {
		if limit := quota.hardBlocks * quotaBlock; limit > quota.usedBytes {
			needed += limit - quota.usedBytes
		}
	}
	if needed > free {
		return needed - free
	}
	return 0
}
