package clusterbackup

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"io"
	"maps"
	"slices"

	"github.com/klauspost/compress/zstd"

	"github.com/skein-dev/skein/internal/blocks"
	"github.com/skein-dev/skein/internal/grouparchive"
)

const (
	// defaultWindow is the amount of a part that is assembled at once.
	defaultWindow = 32 << 20
	// maxOpenPacks limits the packs that stay open between windows. Each costs up to 200 KiB and its
	// table.
	maxOpenPacks = 256
)

// A tarReader joins the extents of a part.
//
// After many backups, consecutive extents are in different packs. The reader therefore fills a
// window at a time, and reads everything that the window needs from a pack in one pass. A backup
// stores blocks roughly in the order of the part, so each range of a pack is downloaded about once.
type tarReader struct {
	ctx     context.Context // io.Reader has no parameter for it
	backup  *Backup
	part    Part
	decoder *zstd.Decoder

	// accept receives each block before it is read, and complete is called after the last one. They
	// return false if the blocks are not those that were stored.
	accept   func(blocks.Ref) bool
	complete func() bool

	extents []extent       // not read yet
	uses    map[uint32]int // the number of those extents in each pack
	open    map[uint32]*packReader
	shared  bool // later readers use open, so a pack stays open after its last extent
	window  []byte
	unread  []byte
	err     error
}

// ReadTar returns a part of an incremental backup as an uncompressed tar file. The reader returns
// EOF only after all checksums have matched.
func (b *Backup) ReadTar(ctx context.Context, p Part) (io.ReadCloser, error) {
	extents, err := b.readExtents(ctx, p)
	if err != nil {
		return nil, err
	}
	r, err := b.newTarReader(ctx, p, extents)
	if err != nil {
		return nil, err
	}

	refs := sha256.New()
	encoded := make([]byte, 0, blocks.RefSize)
	r.accept = func(ref blocks.Ref) bool {
		refs.Write(ref.AppendTo(encoded))
		return true
	}
	r.complete = func() bool { return hex.EncodeToString(refs.Sum(nil)) == p.Blocks }
	return r, nil
}

// readExtents reads the list of a part.
func (b *Backup) readExtents(ctx context.Context, p Part) ([]extent, error) {
	list, err := b.ReadAll(ctx, Part{File: p.File, SHA256: p.SHA256})
	if err != nil {
		return nil, err
	}
	lines, err := zstd.NewReader(bytes.NewReader(list), zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(8<<20))
	if err != nil {
		return nil, err
	}
	defer lines.Close()

	extents, err := parseExtents(lines, b.packs)
	if err != nil {
		return nil, damaged(b.Record.ID, "%s: %v", p.File, err)
	}
	return extents, nil
}

// newTarReader returns a reader that consumes extents. The caller must set accept and complete.
func (b *Backup) newTarReader(ctx context.Context, p Part, extents []extent) (*tarReader, error) {
	decoder, err := zstd.NewReader(nil, zstd.WithDecoderMaxMemory(4*maxFrameData))
	if err != nil {
		return nil, err
	}
	r := &tarReader{
		ctx: ctx, backup: b, part: p, decoder: decoder,
		extents: extents, uses: map[uint32]int{}, open: map[uint32]*packReader{},
	}

	var size int64
	for _, e := range extents {
		r.uses[e.pack]++
		size += int64(e.length)
	}
	r.window = make([]byte, min(size, cmp.Or(b.window, defaultWindow)))
	return r, nil
}

func (r *tarReader) Read(b []byte) (int, error) {
	if len(r.unread) == 0 && r.err == nil {
		r.err = r.fill()
	}
	if r.err != nil {
		return 0, r.err
	}
	n := copy(b, r.unread)
	r.unread = r.unread[n:]
	return n, nil
}

func (r *tarReader) Close() error {
	r.decoder.Close()
	return nil
}

// fill reads the next window.
func (r *tarReader) fill() error {
	if len(r.extents) == 0 {
		if !r.complete() {
			return damaged(r.backup.Record.ID, "the packs of %s contain other blocks than were stored", r.part.File)
		}
		return io.EOF
	}
	if err := r.openPacks(); err != nil {
		clear(r.open) // some are empty
		return err
	}
	pieces, size, err := r.plan()
	if err != nil {
		return err
	}
	key := blocks.Key(r.backup.Contents.BlockKey)
	err = forEach(r.ctx, slices.Collect(maps.Keys(pieces)), func(_ context.Context, pack uint32) error {
		slices.SortFunc(pieces[pack], func(a, b piece) int { return a.frame - b.frame })
		return r.open[pack].fill(pieces[pack], r.decoder, &key)
	})
	maps.DeleteFunc(r.open, func(pack uint32, _ *packReader) bool { return r.uses[pack] == 0 && !r.shared })
	maps.DeleteFunc(r.open, func(uint32, *packReader) bool { return len(r.open) > maxOpenPacks })
	r.unread = r.window[:size]
	return err
}

// openPacks opens the packs of the next window.
func (r *tarReader) openPacks() error {
	var closed []uint32
	for i, size := 0, 0; i < len(r.extents) && size < len(r.window); i++ {
		e := r.extents[i]
		size += int(e.length)
		if r.open[e.pack] == nil {
			r.open[e.pack] = new(packReader)
			closed = append(closed, e.pack)
		}
	}
	return forEach(r.ctx, closed, func(_ context.Context, pack uint32) error {
		opened, err := r.backup.openPack(r.ctx, r.backup.packs[pack])
		if err == nil {
			*r.open[pack] = *opened
		}
		return err
	})
}

// plan consumes the blocks that fit in the window, and returns the pieces to read from each pack.
func (r *tarReader) plan() (pieces map[uint32][]piece, size int, err error) {
	pieces = map[uint32][]piece{}
	for len(r.extents) > 0 && size < len(r.window) {
		e := &r.extents[0]
		pack := r.open[e.pack]
		p := piece{frame: pack.frameAt(int64(e.offset))}
		if p.frame == len(pack.frames) {
			return nil, 0, pack.explain(errExtent)
		}
		f := pack.frames[p.frame]
		length := int(min(int64(e.length), f.dataEnd-int64(e.offset)))
		if size+length > len(r.window) && size > 0 {
			break
		}
		if length > len(r.window) {
			r.window = make([]byte, length)
		}
		p.offset = int(int64(e.offset) - f.data)
		p.to = r.window[size : size+length]
		if !r.acceptRefs(f, p.offset, length) {
			return nil, 0, pack.explain(errExtent)
		}
		pieces[e.pack] = append(pieces[e.pack], p)
		size += length
		e.offset += uint32(length)
		e.length -= uint32(length)
		if e.length == 0 {
			r.uses[e.pack]--
			r.extents = r.extents[1:]
		}
	}
	return pieces, size, nil
}

var errExtent = errors.New("it does not contain the blocks that were stored")

// acceptRefs passes the blocks in a range of a frame to r.accept. It reports whether the range
// consists of whole blocks that are accepted.
func (r *tarReader) acceptRefs(f frame, offset, length int) bool {
	for _, ref := range f.blocks {
		if offset > 0 {
			offset -= ref.Size
			continue
		}
		if !r.accept(ref) {
			return false
		}
		length -= ref.Size
		if length <= 0 {
			break
		}
	}
	return offset == 0 && length == 0
}

// A compressor turns a tar file into a volume archive.
type compressor struct {
	*io.PipeReader
	closed chan error // receives the result of closing the tar file
}

func newCompressor(tar io.ReadCloser) io.ReadCloser {
	r, w := io.Pipe()
	c := &compressor{PipeReader: r, closed: make(chan error, 1)}
	go func() {
		defer close(c.closed)
		w.CloseWithError(grouparchive.Compress(w, tar))
		c.closed <- tar.Close()
	}()
	return c
}

func (c *compressor) Close() error { return errors.Join(c.PipeReader.Close(), <-c.closed) }
