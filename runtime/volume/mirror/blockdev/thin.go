package blockdev

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
)

const (
	// minLimitedJournal is the size of the smallest device for which mke2fs would choose a journal of
	// thinJournalMiB or more. The journal is a ring, so all of it is allocated in time.
	minLimitedJournal = 1 << 30
	thinJournalMiB    = "32"

	// largeFlexGroups is the number of block groups whose bitmaps and inode tables are stored
	// together. Each such place is written to, and the default of 16 makes that one for every 2 GiB.
	// Devices below minLargeFlex keep the default, because resize2fs can otherwise fail to grow them.
	largeFlexGroups = "256"
	minLargeFlex    = 32 << 30

	// maxFullBackups is the size of the largest device with the usual backups of the group
	// descriptors. They take 12 MB for each TiB.
	maxFullBackups = 2 << 40
)

const (
	compatFeaturesOffset = superblockStart + 0x5c // 32 bits
	featureSparseSuper2  = 0x200
)

// FormatThin is like Format, for a device that allocates only what is written to it. Use MountThin
// to mount the file system.
//
// The inode tables are not zeroed. The group descriptors record which inodes have been used, and
// their checksums protect that.
func (l Loop) FormatThin(ctx context.Context) error { return l.formatThin(ctx, zeroJournal) }

// These options of mke2fs decide whether it zeroes the journal. A stale journal could be replayed, so
// keepJournal is only for a device that reads as zeros.
const (
	zeroJournal = "lazy_journal_init=0"
	keepJournal = "lazy_journal_init=1"
)

func (l Loop) formatThin(ctx context.Context, journal string) error {
	size, err := l.Seek(0, io.SeekEnd)
	if err != nil {
		return err
	}
	return l.format(ctx, thinLayout(size, journal)...)
}

// thinLayout returns the options of mke2fs for a thin device of a size.
func thinLayout(size int64, journal string) []string {
	thinFeatures := features
	if size > maxFullBackups {
		thinFeatures += ",sparse_super2" // only two backups
	}

	layout := []string{"-O", thinFeatures, "-E", "nodiscard,lazy_itable_init=1," + journal}
	if size >= minLimitedJournal {
		layout = append(layout, "-J", "size="+thinJournalMiB)
	}
	if size >= minLargeFlex {
		layout = append(layout, "-G", largeFlexGroups)
	}
	return layout
}

// MountThin is like Mount, for a file system from FormatThin. It keeps the kernel from working
// through all block groups in the background, to zero their inode tables and to cache their bitmaps.
func (l Loop) MountThin(ctx context.Context, dir string) error {
	const options = mountOptions + ",noinit_itable"

	// Before Linux 5.13, the kernel caches no bitmaps in advance, and rejects the option.
	return l.mount(ctx, dir, options+",no_prefetch_block_bitmaps", options)
}

// hasTwoBackups reports whether the file system has the feature sparse_super2.
func (l Loop) hasTwoBackups() (bool, error) {
	var field [4]byte
	_, err := l.ReadAt(field[:], compatFeaturesOffset)
	return binary.LittleEndian.Uint32(field[:])&featureSparseSuper2 != 0, err
}

// checkGrowsMounted returns an error if the file system can only grow while it is unmounted. Some
// kernels would damage it instead of refusing.
func (l Loop) checkGrowsMounted() error {
	twoBackups, err := l.hasTwoBackups()
	if twoBackups {
		return errors.New("the thin volume was created with more than 2 TiB")
	}
	return err
}
