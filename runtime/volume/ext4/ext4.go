// Package ext4 reads the inodes of ordinary files from the device of an ext4 file system that does
// not change. On a new mount, the kernel takes about ten times as long to look up, open and map a
// file.
//
// The package reads only what it understands completely. For any other file system or file, the
// caller must ask the kernel. The format is described in the kernel's Documentation/filesystems/ext4.
package ext4

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
)

// BlockSize is the only supported size of a file system's blocks.
const BlockSize = 4096

const (
	inodeSize      = 256
	descriptorSize = 64

	superblockStart  = 1024
	descriptorsStart = BlockSize
	superblockMagic  = 0xef53
)

// The offsets of the superblock's fields. All numbers are little-endian.
const (
	superInodeCount     = 0x0
	superBlockCountLow  = 0x4
	superLogBlockSize   = 0x18 // of the size in KiB
	superInodesPerGroup = 0x28
	superMagic          = 0x38
	superInodeSize      = 0x58
	superIncompat       = 0x60
	superReadOnlyCompat = 0x64
	superUUID           = 0x68
	superDescriptorSize = 0xfe
	superBlockCountHigh = 0x150
	superChecksum       = 0x3fc
)

// The offsets of a group descriptor's fields.
const (
	groupTableLow  = 0x8
	groupTableHigh = 0x28
)

// The features of a mirrored volume. They exclude needs_recovery: until the kernel has cleared that
// flag, the journal may have newer inodes than the tables.
const (
	// filetype, extent, 64bit and flex_bg
	incompatFeatures = 0x2 | 0x40 | 0x80 | 0x200
	// sparse_super, large_file, huge_file, dir_nlink, extra_isize and metadata_csum
	readOnlyCompatFeatures = 0x1 | 0x2 | 0x8 | 0x20 | 0x40 | 0x400
)

// ErrUnsupported means that a device has no file system that this package can read.
var ErrUnsupported = errors.New("the file system has an unsupported layout")

var (
	le         = binary.LittleEndian
	castagnoli = crc32.MakeTable(crc32.Castagnoli)
)

// A FileSystem reads from a device. It is not safe for concurrent use.
type FileSystem struct {
	device         io.ReaderAt
	blocks         uint64
	inodes         uint64
	inodesPerGroup uint64
	seed           uint32 // of all checksums

	descriptors   [BlockSize]byte // the block of group descriptors that was read last
	descriptorsAt int64           // its offset, or 0
	identity      [8]byte         // a buffer for the number and the generation of an inode
}

// Open reads the superblock of a device. It may return ErrUnsupported.
func Open(device io.ReaderAt) (*FileSystem, error) {
	block := make([]byte, BlockSize)
	if err := readFull(device, block, 0); err != nil {
		return nil, fmt.Errorf("read the superblock: %w", err)
	}
	super := block[superblockStart:]
	if !isSupported(super) {
		return nil, ErrUnsupported
	}

	const uuidSize = 16
	return &FileSystem{
		device:         device,
		blocks:         join(le.Uint32(super[superBlockCountHigh:]), le.Uint32(super[superBlockCountLow:])),
		inodes:         uint64(le.Uint32(super[superInodeCount:])),
		inodesPerGroup: uint64(le.Uint32(super[superInodesPerGroup:])),
		seed:           crc32.Checksum(super[superUUID:][:uuidSize], castagnoli),
	}, nil
}

func isSupported(super []byte) bool {
	intact := le.Uint16(super[superMagic:]) == superblockMagic &&
		le.Uint32(super[superChecksum:]) == ^crc32.Checksum(super[:superChecksum], castagnoli)
	hasFeatures := le.Uint32(super[superIncompat:]) == incompatFeatures &&
		le.Uint32(super[superReadOnlyCompat:]) == readOnlyCompatFeatures
	hasSizes := uint64(1024)<<le.Uint32(super[superLogBlockSize:]) == BlockSize &&
		le.Uint16(super[superInodeSize:]) == inodeSize &&
		le.Uint16(super[superDescriptorSize:]) == descriptorSize &&
		le.Uint32(super[superInodesPerGroup:]) > 0 &&
		le.Uint32(super[superBlockCountHigh:]) < 1<<16 // an extent has 48 bits for its block
	return intact && hasFeatures && hasSizes
}

// locate returns the offset of an inode on the device, or 0 if it has none.
func (fs *FileSystem) locate(number uint64) (int64, error) {
	if number == 0 || number > fs.inodes {
		return 0, nil
	}
	group := (number - 1) / fs.inodesPerGroup
	index := (number - 1) % fs.inodesPerGroup

	offset := descriptorsStart + int64(group)*descriptorSize
	if block := offset - offset%BlockSize; block != fs.descriptorsAt {
		fs.descriptorsAt = 0
		if err := readFull(fs.device, fs.descriptors[:], block); err != nil {
			return 0, fmt.Errorf("read the descriptor of group %d: %w", group, err)
		}
		fs.descriptorsAt = block
	}

	descriptor := fs.descriptors[offset%BlockSize:]
	table := join(le.Uint32(descriptor[groupTableHigh:]), le.Uint32(descriptor[groupTableLow:]))
	if table == 0 || table >= fs.blocks {
		return 0, nil
	}

	offset = int64(table*BlockSize + index*inodeSize)
	if offset >= int64(fs.blocks*BlockSize) {
		return 0, nil
	}
	return offset, nil
}

func join(high, low uint32) uint64 { return uint64(high)<<32 | uint64(low) }

func readFull(device io.ReaderAt, p []byte, off int64) error {
	n, err := device.ReadAt(p, off)
	if !errors.Is(err, io.EOF) {
		return err
	}
	if n < len(p) {
		return io.ErrUnexpectedEOF
	}
	return nil
}
