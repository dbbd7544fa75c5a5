package blockdev

import (
	"context"
	"unsafe"
)

// scratchFeatures omit the journal and most backups of the group descriptors.
const scratchFeatures = "none,ext_attr,dir_index,filetype,extent,64bit,flex_bg," +
	"sparse_super,sparse_super2,large_file,huge_file,dir_nlink,extra_isize,metadata_csum"

// MountScratch formats a file that consists of one hole, and mounts it at dir. The file system does not
// survive a crash, so it must never be mounted again.
func MountScratch(ctx context.Context, path, dir string) error {
	loop, err := attachOrdinary(path)
	if err != nil {
		return err
	}
	defer loop.Close()

	if err := loop.format(ctx, "-O", scratchFeatures, "-G", largeFlexGroups, "-E", "nodiscard,lazy_itable_init=1"); err != nil {
		return err
	}
	return loop.MountThin(ctx, dir)
}

// Abandon stops a file system from MountScratch at once. It drops the data that has not been written,
// and all further access fails.
func (m Mount) Abandon() error {
	mode := uint32(2) // EXT4_GOING_FLAGS_NOLOGFLUSH
	return m.withMountedRoot("shut down", func(fd int) error { return ioctl(fd, ioctlShutdown, unsafe.Pointer(&mode)) })
}
