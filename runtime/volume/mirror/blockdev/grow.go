package blockdev

import (
	"context"
	"encoding/binary"
	"errors"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// The positions on the device of the superblock's fields that describe a block group.
const (
	blocksPerGroupOffset = superblockStart + 0x20 // 32 bits
	inodesPerGroupOffset = superblockStart + 0x28 // 32 bits
	inodeSizeOffset      = superblockStart + 0x58 // 16 bits
	reservedGDTOffset    = superblockStart + 0xce // 16 bits
)

const (
	// descriptorsPerBlock is the number of group descriptors in a block.
	descriptorsPerBlock = blockSize / 64
	// groupSpare is the number of blocks that a group needs beside its tables: two bitmaps, a copy
	// of the superblock, and the data blocks without which e2fsprogs leaves the group out.
	groupSpare = 3 + 50

	// unmountTimeout is how long the kernel may take to release the device of a detached mount.
	unmountTimeout = 5 * time.Second
	unmountPoll    = 10 * time.Millisecond
)

// covers reports whether the file system is as large as it can be on a device of that many blocks.
// ext4 does not use the end of a device if that is too short for a block group.
func (l Loop) covers(deviceBlocks uint64) (bool, error) {
	current, err := l.blockCount()
	if err != nil {
		return false, err
	}
	if current >= deviceBlocks {
		return true, nil
	}

	var head [superblockEnd]byte
	if _, err := l.ReadAt(head[:], 0); err != nil {
		return false, err
	}
	perGroup := uint64(binary.LittleEndian.Uint32(head[blocksPerGroupOffset:]))
	inodes := uint64(binary.LittleEndian.Uint32(head[inodesPerGroupOffset:]))
	inodeSize := uint64(binary.LittleEndian.Uint16(head[inodeSizeOffset:]))
	reserved := uint64(binary.LittleEndian.Uint16(head[reservedGDTOffset:]))
	if perGroup == 0 || current%perGroup != 0 {
		return false, nil // the last group can still grow
	}

	descriptors := current/perGroup/descriptorsPerBlock + 1
	smallestGroup := inodes*inodeSize/blockSize + descriptors + reserved + groupSpare
	return deviceBlocks-current < smallestGroup, nil
}

// Size returns how many bytes of the exported file the file system covers. This is the size of the
// file unless the file system can grow.
func (m Mount) Size(exported string) (int64, error) {
	info, err := os.Stat(exported)
	if err != nil {
		return 0, err
	}

	loop, err := m.openDevice()
	if err != nil {
		return 0, err
	}
	defer loop.Close()

	covered, err := loop.covers(uint64(info.Size() / blockSize))
	if err != nil {
		return 0, err
	}
	if covered {
		return info.Size(), nil
	}

	blocks, err := loop.blockCount()
	return int64(blocks) * blockSize, err
}

// Grow extends the unmounted file system to the size of the device. Unlike [Mount.Grow], it does not
// need CAP_SYS_RESOURCE, but it checks the whole file system first.
func (l Loop) Grow(ctx context.Context) error {
	if _, err := findTool("resize2fs"); err != nil {
		return err
	}
	if err := l.awaitUnmounted(); err != nil {
		return err
	}
	if err := l.run(ctx, e2fsckRepaired, "e2fsck", "-f", "-p"); err != nil {
		return err
	}

	// resize2fs does not use the journal, so it must not be interrupted.
	ctx = context.WithoutCancel(ctx)
	if err := l.run(ctx, 0, "resize2fs"); err != nil {
		return err
	}

	// When it moves the last backup, resize2fs can miscount the free blocks of the previous group.
	if twoBackups, err := l.hasTwoBackups(); !twoBackups {
		return err
	}
	return l.run(ctx, e2fsckRepaired, "e2fsck", "-f", "-p")
}

// awaitUnmounted waits until the file system is not mounted in any mount namespace.
func (l Loop) awaitUnmounted() error {
	deadline := time.Now().Add(unmountTimeout)
	for {
		exclusive, err := os.OpenFile(l.Name(), os.O_RDONLY|os.O_EXCL, 0)
		if err == nil {
			return exclusive.Close()
		}
		if !errors.Is(err, unix.EBUSY) || time.Now().After(deadline) {
			return err
		}
		time.Sleep(unmountPoll)
	}
}
