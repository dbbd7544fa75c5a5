package archive

import (
	"iter"
	"slices"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/runtime/volume/ext4"
)

// These constants are from linux/fs.h and linux/fiemap.h.
const (
	ioctlFiemap = 0xc020660b // FS_IOC_FIEMAP

	extentLast      = 0x1
	extentUnwritten = 0x800 // the extent reads as zeros
	extentMerged    = 0x1000

	flagJournalData = 0x4000 // FS_JOURNAL_DATA_FL
)

// An extent is a struct fiemap_extent. Offsets and lengths are in bytes.
type extent struct {
	logical  uint64 // in the file
	physical uint64 // on the device
	length   uint64
	_        [2]uint64
	flags    uint32
	_        [3]uint32
}

// An extentMap is a struct fiemap, with room for the answer.
type extentMap struct {
	start   uint64
	length  uint64
	_       uint32 // flags
	mapped  uint32
	count   uint32
	_       uint32
	extents [128]extent
}

// each calls visit for the extents of a file, in order. It reports whether they, and the device's
// data in them, determine the content of the file.
func (m *extentMap) each(fd int, size int64, visit func(extent)) bool {
	// The newest data of such a file may be only in the journal.
	flags, err := unix.IoctlGetUint32(fd, unix.FS_IOC_GETFLAGS)
	if err != nil || flags&flagJournalData != 0 {
		return false
	}

	for next := uint64(0); next < uint64(size); {
		m.start = next
		m.length = uint64(size) - next
		m.count = uint32(len(m.extents))
		_, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(fd), ioctlFiemap, uintptr(unsafe.Pointer(m)))
		if errno != 0 {
			return false
		}
		if m.mapped == 0 {
			return true // the rest is a hole
		}

		for _, e := range m.extents[:m.mapped] {
			if e.flags&^(extentLast|extentUnwritten|extentMerged) != 0 || e.logical+e.length <= next {
				return false
			}
			visit(e)
			next = e.logical + e.length
		}
	}
	return true
}

// WrittenExtents returns where an open file on ext4 has its data. It returns nil if that is unknown.
func WrittenExtents(fd int, size int64) []ext4.Extent {
	var extents []ext4.Extent
	known := new(extentMap).each(fd, size, func(e extent) {
		extents = append(extents, ext4.Extent{Logical: e.logical, Physical: e.physical, Length: e.length, Unwritten: e.flags&extentUnwritten != 0})
	})
	if !known {
		return nil
	}
	return slices.Collect(dataExtents(extents, size))
}

// dataExtents yields the written extents of a file, up to the end of its last block, and joins those
// that continue each other. The result is the same whether the inode or the kernel has reported them.
func dataExtents(extents []ext4.Extent, size int64) iter.Seq[ext4.Extent] {
	return func(yield func(ext4.Extent) bool) {
		end := (uint64(size) + ext4.BlockSize - 1) / ext4.BlockSize * ext4.BlockSize

		var joined ext4.Extent
		for _, e := range extents {
			if e.Unwritten || e.Logical >= end {
				continue
			}
			e.Length = min(e.Length, end-e.Logical)

			if joined.Logical+joined.Length == e.Logical && joined.Physical+joined.Length == e.Physical {
				joined.Length += e.Length
				continue
			}
			if joined.Length > 0 && !yield(joined) {
				return
			}
			joined = e
		}
		if joined.Length > 0 {
			yield(joined)
		}
	}
}
