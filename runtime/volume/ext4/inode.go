package ext4

import (
	"hash/crc32"
	"time"

	"golang.org/x/sys/unix"
)

// The offsets of an inode's fields.
const (
	inodeMode           = 0x0
	inodeUIDLow         = 0x2
	inodeSizeLow        = 0x4
	inodeModTime        = 0x10
	inodeGIDLow         = 0x18
	inodeLinks          = 0x1a
	inodeFlags          = 0x20
	inodeExtents        = 0x28
	inodeGeneration     = 0x64
	inodeAttributesLow  = 0x68 // the block with further extended attributes
	inodeSizeHigh       = 0x6c
	inodeAttributesHigh = 0x76
	inodeUIDHigh        = 0x78
	inodeGIDHigh        = 0x7a
	inodeChecksumLow    = 0x7c
	inodeExtraSize      = 0x80
	inodeChecksumHigh   = 0x82
	inodeModTimeExtra   = 0x88 // the nanoseconds, and two more bits of the seconds
	inodeAttributes     = inodeExtraSize + extraSize
)

const (
	// extraSize is the size of the fields that follow the first 128 bytes of an inode.
	extraSize = 32

	flagExtents = 0x80000
	// harmlessFlags do not affect how a file is read: sync, immutable, append, nodump and noatime.
	harmlessFlags = 0x8 | 0x10 | 0x20 | 0x40 | 0x80

	extentMagic = 0xf30a
	extentSize  = 12 // also that of their header
	maxExtents  = 4  // in an inode
	// An extent with a greater length is unwritten, and is shorter by that much.
	maxExtentBlocks = 1 << 15

	attributeMagic     = 0xea020000
	attributeEntrySize = 16 // without the name, which is padded to four bytes
	securityNamespace  = 6
)

// A File is an ordinary file: a regular file whose inode holds all of its extents, and that has no
// extended attribute other than an SELinux label.
type File struct {
	Mode, UID, GID uint32
	Links          int
	Size           int64
	ModTime        time.Time
	Extents        []Extent // in ascending order; they may extend beyond Size
}

// An Extent is a part of a file. Offsets and lengths are in bytes.
type Extent struct {
	Logical   uint64 // in the file
	Physical  uint64 // on the device
	Length    uint64
	Unwritten bool // it reads as zeros
}

// parse sets f, and reports whether an inode is that of an ordinary file. It overwrites the inode.
func (fs *FileSystem) parse(f *File, number uint64, inode []byte) bool {
	if le.Uint16(inode[inodeExtraSize:]) != extraSize || !fs.verify(number, inode) {
		return false
	}
	if le.Uint32(inode[inodeFlags:])&^harmlessFlags != flagExtents || hasAttributes(inode) {
		return false
	}

	f.Mode = uint32(le.Uint16(inode[inodeMode:]))
	f.UID = joinHalves(inode[inodeUIDHigh:], inode[inodeUIDLow:])
	f.GID = joinHalves(inode[inodeGIDHigh:], inode[inodeGIDLow:])
	f.Links = int(le.Uint16(inode[inodeLinks:]))
	f.Size = int64(join(le.Uint32(inode[inodeSizeHigh:]), le.Uint32(inode[inodeSizeLow:])))
	if f.Mode&unix.S_IFMT != unix.S_IFREG || f.Links == 0 || f.Size < 0 {
		return false
	}

	extra := int64(le.Uint32(inode[inodeModTimeExtra:]))
	seconds := int64(int32(le.Uint32(inode[inodeModTime:])))
	f.ModTime = time.Unix(seconds+(extra&3)<<32, extra>>2)
	return fs.parseExtents(f, inode[inodeExtents:])
}

func joinHalves(high, low []byte) uint32 {
	return uint32(le.Uint16(high))<<16 | uint32(le.Uint16(low))
}

// verify checks the checksum of an inode, and overwrites it.
func (fs *FileSystem) verify(number uint64, inode []byte) bool {
	want := joinHalves(inode[inodeChecksumHigh:], inode[inodeChecksumLow:])
	return fs.checksum(number, inode) == want
}

// checksum computes the checksum of an inode, which also covers its number. It zeroes the stored one.
func (fs *FileSystem) checksum(number uint64, inode []byte) uint32 {
	le.PutUint16(inode[inodeChecksumHigh:], 0)
	le.PutUint16(inode[inodeChecksumLow:], 0)

	le.PutUint32(fs.identity[:], uint32(number))
	copy(fs.identity[4:], inode[inodeGeneration:])
	sum := crc32.Update(fs.seed, castagnoli, fs.identity[:])
	return ^crc32.Update(sum, castagnoli, inode)
}

// hasAttributes reports whether an inode may have extended attributes other than an SELinux label.
func hasAttributes(inode []byte) bool {
	if le.Uint32(inode[inodeAttributesLow:]) != 0 || le.Uint16(inode[inodeAttributesHigh:]) != 0 {
		return true
	}
	if le.Uint32(inode[inodeAttributes:]) != attributeMagic {
		return false
	}

	// An entry starts with the length of its name and its namespace. Four zeros end the list.
	const label, paddedLabel = "selinux", 8
	entries := inode[inodeAttributes+4:]
	name := entries[attributeEntrySize:][:len(label)]
	if int(entries[0]) == len(label) && entries[1] == securityNamespace && string(name) == label {
		entries = entries[attributeEntrySize+paddedLabel:]
	}
	return le.Uint32(entries) != 0
}

// parseExtents sets f.Extents, and reports whether the root of an extent tree is a valid leaf.
func (fs *FileSystem) parseExtents(f *File, root []byte) bool {
	count := int(le.Uint16(root[2:]))
	depth := le.Uint16(root[6:])
	if le.Uint16(root) != extentMagic || count > maxExtents || depth != 0 {
		return false
	}

	f.Extents = f.Extents[:0]
	var end uint64 // of the previous extent
	for i := range count {
		entry := root[(1+i)*extentSize:]
		logical := uint64(le.Uint32(entry))
		length := uint64(le.Uint16(entry[4:]))
		physical := join(uint32(le.Uint16(entry[6:])), le.Uint32(entry[8:]))
		unwritten := length > maxExtentBlocks
		if unwritten {
			length -= maxExtentBlocks
		}

		isOnDevice := physical > 0 && physical+length <= fs.blocks
		if length == 0 || logical < end || !isOnDevice {
			return false
		}
		end = logical + length
		f.Extents = append(f.Extents, Extent{
			Logical:   logical * BlockSize,
			Physical:  physical * BlockSize,
			Length:    length * BlockSize,
			Unwritten: unwritten,
		})
	}
	return true
}
