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

	stale      map[int64]sector // what the cache still has of the sectors that have rotted
	unreadable map[int64]bool   // until they are written

	sparse bool           // only the sectors in backed take space
	backed map[int64]bool // the sectors that were written or allocated, and not zeroed since
}

// allocated returns the disk space of the file.
func (ino *inode) allocated() int64 {
	if ino.sparse {
		return int64(len(ino.backed)) * SectorSize
	}
	return ino.size
}

func newInode() *inode {
	return &inode{durable: map[int64]sector{}, pending: map[int64]sector{}, backed: map[int64]bool{}}
}

// missing returns the space that a write to a range needs.
func (ino *inode) missing(off, n int64) int64 {
	if !ino.sparse {
		allocated := (ino.size + SectorSize - 1) / SectorSize * SectorSize
		return max(0, off+n-allocated)
	}

	var missing int64
	for index := off / SectorSize; index*SectorSize < off+n; index++ {
		if !ino.backed[index] {
			missing += SectorSize
		}
	}
	return missing
}

// dropAllocations frees the sectors without durable data.
func (ino *inode) dropAllocations() {
	ino.backed = map[int64]bool{}
	for index := range ino.durable {
		ino.backed[index] = true
	}
}

// cloneDurable returns a copy without the unsynced changes.
func (ino *inode) cloneDurable() *inode {
	clone := &inode{
		durable:     maps.Clone(ino.durable),
		durableSize: ino.durableSize,
		pending:     map[int64]sector{},
		size:        ino.durableSize,
		sparse:      ino.sparse,
	}
	clone.dropAllocations()
	return clone
}

// sector returns the version of a sector that a read sees.
func (ino *inode) sector(index int64) sector {
	if s, ok := ino.pending[index]; ok {
		return s
	}
	if s, ok := ino.stale[index]; ok {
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

// zero is like write without data, but its time does not depend on the length.
func (ino *inode) zero(off, length int64) {
	if length/SectorSize <= int64(len(ino.backed)) {
		ino.write(nil, off, length)
		return
	}

	for index := range ino.backed {
		start := max(off, index*SectorSize)
		end := min(off+length, (index+1)*SectorSize)
		ino.write(nil, start, end-start)
	}
}

// write stores length bytes from p, or zeros if p is nil.
func (ino *inode) write(p []byte, off, length int64) {
	end := off + length
	for off < end {
		index := off / SectorSize
		skip := off % SectorSize
		count := min(SectorSize-skip, end-off)
		old := ino.sector(index)
		delete(ino.stale, index)
		delete(ino.unreadable, index)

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
			ino.backed[index] = true
		} else if count == SectorSize {
			delete(ino.backed, index)
		}

		if next != nil || old != nil {
			ino.pending[index] = next
		}
		off += count
	}
}
