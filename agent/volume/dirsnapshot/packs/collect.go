package packs

import (
	"context"
	"errors"
	"io/fs"
	"os"

	"github.com/skein-dev/skein/internal/backup/blocks"
)

const (
	// A pack is rewritten if this percentage of it is unneeded.
	usualWaste = 20
	tightWaste = 1

	// Packs below smallPack bytes are merged once there are maxSmallPacks of them.
	smallPack     = 1 << 20
	maxSmallPacks = 64
)

// A Collection selects what Collect deletes.
type Collection struct {
	// Needed reports whether to keep a block. The blocks that were passed to Put are always kept.
	Needed func(blocks.ID) bool
	// Tight frees nearly all unneeded space, at the cost of more copying.
	Tight bool
	// Verify reads all needed blocks, and deletes those that are damaged.
	Verify bool
	// Pace is called between blocks, and may sleep.
	Pace func()
}

// Collect deletes blocks. It needs free space for about one pack, and can be interrupted at any point.
func (s *Store) Collect(ctx context.Context, c Collection) error {
	if err := s.Flush(); err != nil {
		return err
	}

	err := s.collect(ctx, c)
	s.discardOpen()
	s.err = s.load()
	return errors.Join(err, s.err)
}

// A sparsePack is a pack that is replaced by a copy of some of its blocks.
type sparsePack struct {
	number uint32
	kept   []row
}

func (s *Store) collect(ctx context.Context, c Collection) error {
	if err := s.remove(append(s.broken, openName)...); err != nil {
		return err
	}

	// Packs without needed blocks are deleted first, because that takes no space.
	var sparse, small []sparsePack
	for i, p := range s.packs {
		kept, isDamaged, err := s.sift(ctx, uint32(i), c)
		if err != nil {
			return err
		}

		switch {
		case len(kept) == 0:
			if err := s.remove(p.name); err != nil {
				return err
			}
		case isDamaged || isWasteful(p, kept, c.Tight):
			sparse = append(sparse, sparsePack{uint32(i), kept})
		case p.size < smallPack:
			small = append(small, sparsePack{uint32(i), kept})
		}
	}

	if len(small) >= maxSmallPacks {
		sparse = append(sparse, small...)
	}
	return s.rewrite(ctx, sparse, c)
}

func isWasteful(p pack, kept []row, tight bool) bool {
	waste := p.size - trailerSize
	for _, r := range kept {
		waste -= int64(r.size.bytes() + rowSize)
	}

	if tight {
		return waste*100 >= p.size*tightWaste
	}
	return waste*100 >= p.size*usualWaste
}

// sift returns the blocks of a pack that remain.
func (s *Store) sift(ctx context.Context, number uint32, c Collection) (kept []row, isDamaged bool, _ error) {
	rows, _, err := readTable(s.path(s.packs[number].name))
	if err != nil {
		return nil, false, err
	}

	for _, r := range rows {
		at := location{pack: number, offset: r.offset, size: r.size}
		isDuplicate := *s.index.Find(r.id) != at
		isNeeded := s.put.Find(r.id) != nil || c.Needed(r.id)
		if isDuplicate || !isNeeded {
			continue
		}

		if c.Verify {
			c.Pace()
			_, err = s.get(r.id)
		}
		if isDamage(err) {
			isDamaged = true
			continue
		}
		if err != nil {
			return nil, false, err
		}
		kept = append(kept, r)
	}
	return kept, isDamaged, context.Cause(ctx)
}

// rewrite deletes each pack once the copies of its blocks are durable.
func (s *Store) rewrite(ctx context.Context, sparse []sparsePack, c Collection) error {
	var copied []string
	var size int64 // of those packs
	for i, p := range sparse {
		if err := s.copyBlocks(ctx, p, c); err != nil {
			return err
		}
		copied = append(copied, s.packs[p.number].name)
		size += s.packs[p.number].size
		if size < fullPack && i < len(sparse)-1 {
			continue
		}

		if err := s.Flush(); err != nil {
			return err
		}
		if err := s.remove(copied...); err != nil {
			return err
		}
		copied = nil
		size = 0
	}
	return nil
}

func (s *Store) copyBlocks(ctx context.Context, p sparsePack, c Collection) error {
	for _, r := range p.kept {
		c.Pace()
		stored, err := s.read(location{pack: p.number, offset: r.offset, size: r.size})
		if isDamage(err) {
			return ErrDamaged
		}
		if err != nil {
			return err
		}
		if err := s.append(r.id, stored, r.size); err != nil {
			return err
		}
	}
	return context.Cause(ctx)
}

func (s *Store) remove(names ...string) error {
	s.closeFiles() // an open file keeps its space
	for _, name := range names {
		s.step("remove a pack")
		if err := os.Remove(s.path(name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}
