// Package packs stores the blocks of one directory's snapshots by their content.
//
// A block's ID is its XXH3-128, as in the index of a replication.Capture. That hash is not cryptographic, so a
// Store must hold only data whose writers can already overwrite each other's files.
package packs

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/klauspost/compress/zstd"
	"github.com/zeebo/xxh3"
	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/internal/backup/blocks"
)

// ErrDamaged means that a block is missing, or does not match its ID.
var ErrDamaged = errors.New("the store of snapshots is damaged")

// maxOpenFiles limits the packs that a Store keeps open for reading.
const maxOpenFiles = 128

// Sum returns the ID of a block.
func Sum(data []byte) blocks.ID { return xxh3.Hash128(data).Bytes() }

// A Store is an open directory of packs. It is not safe for concurrent use. Any number of Stores may read
// a directory, but only one may write to it.
type Store struct {
	// Reserve, if not nil, is called before Put adds bytes. It may call Collect.
	Reserve func(bytes int64) error
	// Step, if not nil, is called before each change to the directory. Tests interrupt the Store there.
	Step func(name string)

	dir    string
	packs  []pack
	broken []string // the names of the packs without a valid table
	index  blocks.Index[location]
	files  map[uint32]*os.File // by the number of the pack

	open  *writer // becomes the next element of packs; may be nil
	added int64
	put   blocks.Index[struct{}] // the blocks that were passed to Put
	err   error                  // a failed write, after which index may list blocks that are lost

	encoder       *zstd.Encoder
	decoder       *zstd.Decoder
	stored, plain []byte // buffers
}

type pack struct {
	name string
	size int64
}

type location struct {
	pack, offset uint32
	size         storedSize
}

// Open reads the tables of the packs in a directory, which need not exist. The Store must be closed.
func Open(dir string) (*Store, error) {
	s := &Store{dir: dir, files: map[uint32]*os.File{}}
	return s, s.load()
}

func (s *Store) load() error {
	s.closeFiles()
	s.packs = nil
	s.broken = nil
	s.index = blocks.Index[location]{}

	entries, err := os.ReadDir(s.dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	for _, e := range entries {
		if !strings.HasSuffix(e.Name(), packSuffix) {
			continue
		}

		rows, size, err := readTable(s.path(e.Name()))
		if isDamage(err) {
			s.broken = append(s.broken, e.Name())
			continue
		}
		if err != nil {
			return err
		}
		for _, r := range rows {
			s.index.Add(r.id, location{pack: uint32(len(s.packs)), offset: r.offset, size: r.size})
		}
		s.packs = append(s.packs, pack{name: e.Name(), size: size})
	}
	return nil
}

// isDamage distinguishes lost data from a failure to read it, such as too many open files.
func isDamage(err error) bool {
	for _, damage := range []error{ErrDamaged, fs.ErrNotExist, io.EOF, unix.EIO, unix.EBADMSG, unix.EUCLEAN} {
		if errors.Is(err, damage) {
			return true
		}
	}
	return false
}

func (s *Store) path(name string) string { return filepath.Join(s.dir, name) }

func (s *Store) step(name string) {
	if s.Step != nil {
		s.Step(name)
	}
}

// Close discards the blocks that have not been flushed.
func (s *Store) Close() {
	s.discardOpen()
	s.closeFiles()
	if s.decoder != nil {
		s.decoder.Close()
	}
}

func (s *Store) closeFiles() {
	for _, f := range s.files {
		f.Close()
	}
	clear(s.files)
}

// Stored returns the bytes that a block takes, or 0 if it is missing.
func (s *Store) Stored(id blocks.ID) int64 {
	if at := s.index.Find(id); at != nil {
		return int64(at.size.bytes() + rowSize)
	}
	return 0
}

// Added returns the bytes that Put has added.
func (s *Store) Added() int64 { return s.added }

// Size returns the size of the files in a directory of packs, or 0 if it cannot be read.
func Size(dir string) (size int64) {
	entries, _ := os.ReadDir(dir)
	for _, e := range entries {
		if info, err := e.Info(); err == nil {
			size += info.Size()
		}
	}
	return size
}

// Get returns a verified block that has been flushed. The result is valid until the next call to s.
func (s *Store) Get(id blocks.ID) ([]byte, error) {
	data, err := s.get(id)

	// The Store that writes may have moved the block.
	const attempts = 3
	isReader := s.open == nil && s.added == 0
	for i := 0; i < attempts && isReader && errors.Is(err, fs.ErrNotExist); i++ {
		if err := s.load(); err != nil {
			return nil, err
		}
		data, err = s.get(id)
	}

	if isDamage(err) {
		return nil, ErrDamaged
	}
	return data, err
}

func (s *Store) get(id blocks.ID) ([]byte, error) {
	at := s.index.Find(id)
	if at == nil || int(at.pack) >= len(s.packs) {
		return nil, fs.ErrNotExist
	}
	stored, err := s.read(*at)
	if err != nil {
		return nil, err
	}
	return s.decode(id, stored, at.size)
}

// read returns a block as it is stored.
func (s *Store) read(at location) ([]byte, error) {
	f := s.files[at.pack]
	if f == nil {
		if len(s.files) >= maxOpenFiles {
			s.closeFiles()
		}

		var err error
		if f, err = os.Open(s.path(s.packs[at.pack].name)); err != nil {
			return nil, err
		}
		s.files[at.pack] = f
	}

	if cap(s.stored) < at.size.bytes() {
		s.stored = make([]byte, at.size.bytes())
	}
	stored := s.stored[:at.size.bytes()]
	_, err := f.ReadAt(stored, int64(at.offset))
	return stored, err
}

func (s *Store) decode(id blocks.ID, stored []byte, size storedSize) (data []byte, err error) {
	data = stored
	if size.isCompressed() {
		if s.decoder == nil {
			s.decoder, err = zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxMemory(4*blocks.MaxSize))
			if err != nil {
				return nil, err
			}
		}
		if s.plain, err = s.decoder.DecodeAll(stored, s.plain[:0]); err != nil {
			return nil, fmt.Errorf("%w: %w", ErrDamaged, err)
		}
		data = s.plain
	}

	if Sum(data) != id {
		return nil, ErrDamaged
	}
	return data, nil
}
