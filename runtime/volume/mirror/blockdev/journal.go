package blockdev

import "unsafe"

const (
	ioctlCheckpoint = 0x4004662b // EXT4_IOC_CHECKPOINT
	checkpointZero  = 0x2        // EXT4_IOC_CHECKPOINT_FLAG_ZEROOUT
)

// EraseJournal writes the journal's changes to their places from memory, and then overwrites the journal
// with zeros. Other changes wait meanwhile. It needs Linux 5.13.
func (m Mount) EraseJournal() error {
	flags := uint32(checkpointZero)
	return m.withMountedRoot("erase the journal", func(fd int) error { return ioctl(fd, ioctlCheckpoint, unsafe.Pointer(&flags)) })
}
