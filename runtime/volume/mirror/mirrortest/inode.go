package mirrortest

import "maps"

// A sector is never modified once it is stored. nil stands for a hole.
type sector = *[SectorSize]byte

// hole is the content of a nil sector.
var hole [SectorSize]byte

func content(s sector) []byte {
	if s == nil {
		return hole[:]
	}
	return s[:]
}

// An inode is the content of a sparse file, both on the disk and in the cache. Its maps are keyed
// by the index of the sector.
type inode struct {
	durable     map[int64]sector
	durableSize int64

	pending map[int64]sector // written since the last sync; these hide the durable sectors
	size    int64

	sparse bool // its holes take no space
}

// allocated returns the disk space of the file. That of a sparse file follows its syncs.
func (ino *inode) allocated() int64 {
	if ino.sparse {
		return int64(len(ino.durable)) * SectorSize
	}
	return ino.size
}

func newInode() *inode {
	return &inode{durable: map[int64]sector{}, pending: map[int64]sector{}}
}

// cloneDurable returns a copy without the unsynced changes.
func (ino *inode) cloneDurable() *inode {
	return &inode{
		durable:     maps.Clone(ino.durable),
		durableSize: ino.durableSize,
		pending:     map[int64]sector{},
		size:        ino.durableSize,
		sparse:      ino.sparse,
	}
}

// sector returns the version of a sector that a read sees.
func (ino *inode) sector(index int64) sector {
	if s, ok := ino.pending[index]; ok {
		return s
	}
	return ino.durable[index]
}

// persist makes a pending sector durable.
func (ino *inode) persist(index int64) {
	if s := ino.pending[index]; s != nil {
		ino.durable[index] = s
	} else {
		delete(ino.durable, index)
	}
}

func (ino *inode) sync() {
	for index := range ino.pending {
		ino.persist(index)
	}
	clear(ino.pending)
	ino.durableSize = ino.size
}

// write stores length bytes from p, or zeros if p is nil.
func (ino *inode) write(p []byte, off, length int64) {
	end := off + length
	for off < end {
		index := off / SectorSize
		skip := off % SectorSize
		count := min(SectorSize-skip, end-off)
		old := ino.sector(index)

		var next sector
		keepsOldData := old != nil && count < SectorSize
		if p != nil || keepsOldData {
			next = new([SectorSize]byte)
			if old != nil {
				*next = *old
			}

			target := next[skip : skip+count]
			clear(target)
			copied := copy(target, p)
			p = p[copied:]
		}

		if next != nil || old != nil {
			ino.pending[index] = next
		}
		off += count
	}
}
