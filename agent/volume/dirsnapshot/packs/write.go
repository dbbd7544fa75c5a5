package packs

import (
	"bufio"
	"crypto/rand"
	"errors"
	"os"
	"path/filepath"

	"github.com/skein-dev/skein/internal/backup/blocks"
	"github.com/skein-dev/skein/internal/storage/atomicfile"
)

// minCompressed is the size below which compression gains nothing.
const minCompressed = 128

// A writer fills one pack.
type writer struct {
	file  *os.File
	out   *bufio.Writer
	size  int // of the blocks
	table []byte
}

// Put stores a block of at most blocks.MaxSize bytes, unless the Store has it. It does not retain data.
func (s *Store) Put(data []byte) (id blocks.ID, err error) {
	id = Sum(data)
	s.put.Add(id, struct{}{})
	if s.err != nil || s.index.Find(id) != nil {
		return id, s.err
	}

	// Reserve may use the buffers, so it precedes the compression.
	if s.Reserve != nil {
		if err := s.Reserve(int64(len(data) + rowSize)); err != nil {
			return id, err
		}
	}
	stored, size, err := s.encode(data)
	if err != nil {
		return id, err
	}

	s.added += int64(len(stored) + rowSize)
	s.index.Add(id, s.next(size))
	return id, s.append(id, stored, size)
}

func (s *Store) encode(data []byte) (stored []byte, size storedSize, err error) {
	if len(data) < minCompressed {
		return data, storedSize(len(data)), nil
	}
	if s.encoder == nil {
		if s.encoder, err = blocks.NewEncoder(nil); err != nil {
			return nil, 0, err
		}
	}

	s.stored = s.encoder.EncodeAll(data, s.stored[:0])
	if len(s.stored) >= len(data) {
		return data, storedSize(len(data)), nil
	}
	return s.stored, storedSize(len(s.stored)) | compressed, nil
}

// next returns the location of the block that is appended next.
func (s *Store) next(size storedSize) location {
	at := location{pack: uint32(len(s.packs)), size: size}
	if s.open != nil {
		at.offset = uint32(s.open.size)
	}
	return at
}

// append adds a block to the open pack.
func (s *Store) append(id blocks.ID, stored []byte, size storedSize) error {
	if s.open == nil {
		if err := s.fail(s.startPack()); err != nil {
			return err
		}
	}

	w := s.open
	w.size += len(stored)
	w.table = appendRow(w.table, id, size)
	if _, err := w.out.Write(stored); err != nil {
		return s.fail(err)
	}
	if w.size+len(w.table) < fullPack {
		return nil
	}
	return s.fail(s.closePack())
}

// fail ends all writes, unless err is nil.
func (s *Store) fail(err error) error {
	if err != nil {
		s.err = err
		s.discardOpen()
	}
	return err
}

func (s *Store) discardOpen() {
	if s.open != nil {
		s.open.file.Close()
		_ = os.Remove(s.path(openName)) // the next pack replaces it
		s.open = nil
	}
}

func (s *Store) startPack() error {
	s.step("start a pack")
	if err := os.MkdirAll(s.dir, 0o700); err != nil {
		return err
	}
	f, err := os.OpenFile(s.path(openName), os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	s.open = &writer{file: f, out: bufio.NewWriterSize(f, 256<<10)}
	return nil
}

// closePack gives the open pack its name. The data is synced first, so a pack is whole or missing.
func (s *Store) closePack() error {
	s.step("sync a pack")
	w := s.open
	table := appendTrailer(w.table)
	if _, err := w.out.Write(table); err != nil {
		return err
	}
	if err := errors.Join(w.out.Flush(), w.file.Sync(), w.file.Close()); err != nil {
		return err
	}

	s.step("rename a pack")
	p := pack{name: rand.Text() + packSuffix, size: int64(w.size + len(table))}
	if err := os.Rename(s.path(openName), s.path(p.name)); err != nil {
		return err
	}
	s.open = nil
	s.packs = append(s.packs, p)
	return nil
}

// Flush makes all blocks durable, also those of an earlier process that was killed.
func (s *Store) Flush() error {
	if s.err == nil && s.open != nil {
		_ = s.fail(s.closePack())
	}
	if s.err != nil || len(s.packs) == 0 {
		return s.err
	}

	s.step("sync the directory")
	return s.fail(errors.Join(atomicfile.SyncDir(s.dir), atomicfile.SyncDir(filepath.Dir(s.dir))))
}
