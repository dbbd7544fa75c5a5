package sums

import (
	"encoding/binary"
	"errors"
	"iter"
	"maps"
	"slices"
	"syscall"

	"github.com/zeebo/xxh3"
)

const (
	// sealsOffset is where the seals start in their file. The bitmaps of the largest volume end there.
	sealsOffset = 1 << 20

	// A sector of seals is a bitmap, least significant bit first, and then a checksum.
	sectorSize       = 512
	sealBytes        = sectorSize - 4
	regionsPerSector = sealBytes * 8
	// maxSectors is enough for a volume of 16 TiB.
	maxSectors = (16<<40)/RegionSize/regionsPerSector + 1
)

type sector [sealBytes]byte

// A sealSet has the regions whose stored pages are valid after a crash, by the index of their sector.
// It has at least the regions that are sealed on the disk, and no sector that never had a seal.
type sealSet map[int]*sector

func (s sealSet) has(region int) bool {
	bits := s[region/regionsPerSector]
	i := region % regionsPerSector
	return bits != nil && bits[i/8]&(1<<(i%8)) != 0
}

func (s sealSet) add(region int) {
	index := region / regionsPerSector
	if s[index] == nil {
		s[index] = new(sector)
	}

	i := region % regionsPerSector
	s[index][i/8] |= 1 << (i % 8)
}

func (s sealSet) remove(region int) {
	if bits := s[region/regionsPerSector]; bits != nil {
		i := region % regionsPerSector
		bits[i/8] &^= 1 << (i % 8)
	}
}

// between yields the sealed regions from first to last, in order.
func (s sealSet) between(first, last int) iter.Seq[int] {
	return func(yield func(int) bool) {
		for index := first / regionsPerSector; index <= last/regionsPerSector; index++ {
			if s[index] == nil {
				continue
			}

			from := max(first, index*regionsPerSector)
			to := min(last, (index+1)*regionsPerSector-1)
			for region := from; region <= to; region++ {
				if s.has(region) && !yield(region) {
					return
				}
			}
		}
	}
}

func (s sealSet) indexes() []int { return slices.Sorted(maps.Keys(s)) }

func sectorChecksum(bits []byte, index int) uint32 {
	return uint32(xxh3.HashSeed(bits, uint64(index)))
}

func (s sealSet) encode(index int) []byte {
	buf := make([]byte, sealBytes, sectorSize)
	if bits := s[index]; bits != nil {
		copy(buf, bits[:])
	}
	return binary.LittleEndian.AppendUint32(buf, sectorChecksum(buf, index))
}

// readSeals returns the seals of the intact sectors. If the disk cannot read them, readable is false,
// and the result has an empty sector for each one that may be stored.
func readSeals(file File) (seals sealSet, readable bool, err error) {
	count := int(min(max(0, file.Size()-sealsOffset)/sectorSize, maxSectors))
	seals = sealSet{}
	if count == 0 {
		return seals, true, nil
	}

	buf := make([]byte, count*sectorSize)
	_, err = file.ReadAt(buf, sealsOffset)
	if errors.Is(err, syscall.EIO) {
		for index := range count {
			seals[index] = new(sector)
		}
		return seals, false, nil
	}
	if err != nil {
		return nil, false, err
	}

	for index := range count {
		stored := buf[index*sectorSize:][:sectorSize]
		bits := stored[:sealBytes]
		if binary.LittleEndian.Uint32(stored[sealBytes:]) == sectorChecksum(bits, index) {
			seals[index] = new(sector(bits))
		}
	}
	return seals, true, nil
}

// writeSector writes one sector of seals, without a sync. The caller holds Config.Writing.
func (t *Table) writeSector(index int) error {
	t.mu.Lock()
	buf := t.seals.encode(index)
	t.mu.Unlock()

	_, err := t.cfg.Seals.WriteAt(buf, sealsOffset+int64(index)*sectorSize)
	return err
}

// IsSealed reports whether a region needs Unseal before it changes.
func (t *Table) IsSealed(region int) bool {
	t.mu.Lock()
	defer t.mu.Unlock()

	return t.seals.has(region)
}

// Unseal lets the regions from first to last change, once the caller has synced Config.Seals. Their
// sums remain known unless the process crashes. The caller holds Config.Writing.
func (t *Table) Unseal(first, last int) error {
	var indexes []int

	t.mu.Lock()
	for region := range t.seals.between(first, last) {
		t.touch(region)
		t.seals.remove(region)
		indexes = append(indexes, region/regionsPerSector)
	}
	t.mu.Unlock()

	for _, index := range slices.Compact(indexes) {
		if err := t.writeSector(index); err != nil {
			return err
		}
	}
	return nil
}

// Void durably makes all sums unknown. The caller holds Config.Writing.
func (t *Table) Void() error {
	t.mu.Lock()
	indexes := t.seals.indexes()
	t.seals = sealSet{}
	t.open = nil
	t.pending = nil
	t.mu.Unlock()

	if len(indexes) == 0 {
		return nil
	}
	for _, index := range indexes {
		if err := t.writeSector(index); err != nil {
			return err
		}
	}
	return t.cfg.Seals.Sync()
}
