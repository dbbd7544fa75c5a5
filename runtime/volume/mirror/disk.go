package mirror

import "io"

// A Disk holds the files of one copy.
type Disk interface {
	// Open opens a file, and creates it if necessary. What the file contains is then durable.
	Open(name string) (File, error)
	// ReadFile returns fs.ErrNotExist if the file does not exist.
	ReadFile(name string) ([]byte, error)
	// WriteFile replaces a file atomically and durably. From the third time on, it works on a full
	// disk.
	WriteFile(name string, data []byte) error
	// Remove deletes a file durably, if it exists.
	Remove(name string) error
	// List returns the names of all files.
	List() ([]string, error)
	// Size returns the size of the whole disk, or 0 if it is unknown.
	Size() int64
	// Free returns the number of bytes by which thin images can still grow. If it is negative, that
	// much must be freed first. Undo files can also use headroom.Margin.
	Free() (int64, error)
	// Spare is like Free, but includes the part of the node's headroom that a revert may take.
	Spare() (int64, error)
}

// A File is a file on a Disk. Its changes are durable after Sync. Its methods may be called
// concurrently.
type File interface {
	io.ReaderAt
	io.WriterAt
	io.Closer
	// Zero fills a range with zeros. Its space stays reserved. It works on a full disk.
	Zero(off, n int64) error
	Sync() error
	Size() int64
	// Allocated returns the file's disk space.
	Allocated() (int64, error)
	// Reserve extends the file with zeros and allocates its space.
	Reserve(size int64) error
	// Release frees the space in a range that holds no data, and extends the file with zeros to
	// include the range. Until the next Reserve, Zero frees space too. No write may be in progress.
	Release(off, n int64) error
	// Allocate allocates the space of a range, even from the node's headroom. It changes neither the
	// content nor the size.
	Allocate(off, n int64) error
	// Punch fills a range with zeros and frees its space, if possible. It works on a full disk.
	Punch(off, n int64) error
	// DropCache makes the next read of a range use the disk, except for the writes that are not synced.
	DropCache(off, n int64)
	// NextHole returns the first offset from off on at which a write may need space.
	NextHole(off int64) int64
	// NextData returns the first offset from off on that may hold anything but zeros. The result is
	// at least Size if there is none.
	NextData(off int64) int64
}
