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

	"github.com/skein-dev/skein/internal/backup/blocks"
)

const (
	// defaultWindow is the amount of a part that is assembled at once.
	defaultWindow = 32 << 20
	// maxOpenPacks limits the packs that stay open between windows. Each costs up to 200 KiB and its
	// table.
	maxOpenPacks = 256
	// Opening a pack takes several round trips, so the packs of this many windows are opened together.
	windowsAhead = 16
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
	decoder *frameDecoder

	// accept receives each block before it is read, and complete is called after the last one. They
	// return false if the blocks are not those that were stored.
	accept   func(blocks.Ref) bool
	complete func() bool

	extents []extent       // not read yet
	uses    map[uint32]int // the number of those extents in each pack
	open    map[uint32]*packReader
	shared  bool // later readers use open, so a pack stays open after its last extent
	window  []byte
	unread  []segment
	err     error

	keepFrames bool // whole frames stay compressed; see WriteFrames
	progress   progress
}

// A segment is a range of the window.
type segment struct {
	data       []byte
	compressed bool // data is a zstd frame
	length     int  // of data after decompression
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
	decoder, err := b.newFrameDecoder()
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
	r.progress = progress{report: b.Progress, total: size}
	return r, nil
}

// next returns the first unread segment.
func (r *tarReader) next() (*segment, error) {
	if len(r.unread) == 0 && r.err == nil {
		r.err = r.fill()
	}
	if r.err != nil {
		return nil, r.err
	}
	return &r.unread[0], nil
}

// consume marks n uncompressed bytes of the first segment as read.
func (r *tarReader) consume(n int) {
	r.progress.add(n)

	s := &r.unread[0]
	s.length -= n
	if s.length == 0 {
		r.unread = r.unread[1:]
	} else {
		s.data = s.data[n:]
	}
}

func (r *tarReader) Read(b []byte) (int, error) {
	s, err := r.next()
	if err != nil {
		return 0, err
	}

	n := copy(b, s.data)
	r.consume(n)
	return n, nil
}

// WriteFrames implements grouparchive.FrameSource. The part has most frames of its packs in one piece,
// so they need not be compressed again.
func (r *tarReader) WriteFrames(w io.Writer, encoder *zstd.Encoder) error {
	r.keepFrames = true

	var encoded []byte
	for {
		s, err := r.next()
		if err == io.EOF { //nolint:errorlint // a wrapped EOF is a failure of the store
			return nil
		}
		if err != nil {
			return err
		}

		out := s.data
		n := s.length
		if !s.compressed {
			n = min(n, blocks.MaxSize)
			encoded = encoder.EncodeAll(s.data[:n], encoded[:0])
			out = encoded
		}
		if _, err := w.Write(out); err != nil {
			return err
		}
		r.consume(n)
	}
}

func (r *tarReader) Close() error {
	r.decoder.zstd.Close()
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
	pieces, err := r.plan()
	if err != nil {
		return err
	}
	err = forEach(r.ctx, slices.Collect(maps.Keys(pieces)), func(_ context.Context, pack uint32) error {
		slices.SortFunc(pieces[pack], func(a, b piece) int { return a.frame - b.frame })
		return r.open[pack].fill(pieces[pack], r.decoder)
	})
	maps.DeleteFunc(r.open, func(pack uint32, _ *packReader) bool { return r.uses[pack] == 0 && !r.shared })
	maps.DeleteFunc(r.open, func(uint32, *packReader) bool { return len(r.open) > maxOpenPacks })
	return err
}

// openPacks opens the packs of the next window. If any was closed, it also opens those of later windows.
func (r *tarReader) openPacks() error {
	var closed []uint32
	size := 0
	for _, e := range r.extents {
		isAhead := size >= len(r.window)
		isWorthwhile := len(closed) > 0 && len(r.open) < maxOpenPacks && size < windowsAhead*len(r.window)
		if isAhead && !isWorthwhile {
			break
		}

		size += int(e.length)
		if r.open[e.pack] == nil {
			r.open[e.pack] = new(packReader)
			closed = append(closed, e.pack)
		}
	}
	return forEachSmall(r.ctx, r.backup.store, closed, func(_ context.Context, pack uint32) error {
		opened, err := r.backup.openPack(r.ctx, r.backup.packs[pack])
		if err == nil {
			*r.open[pack] = *opened
		}
		return err
	})
}

// plan consumes the blocks that fit in the window, and returns the pieces to read from each pack.
// It lists their places in r.unread.
func (r *tarReader) plan() (map[uint32][]piece, error) {
	pieces := map[uint32][]piece{}
	size := 0
	for len(r.extents) > 0 && size < len(r.window) {
		e := &r.extents[0]
		pack := r.open[e.pack]
		if pack == nil { // compressed pieces have left room for more than openPacks has counted
			break
		}
		p := piece{frame: pack.frameAt(int64(e.offset))}
		if p.frame == len(pack.frames) {
			return nil, pack.explain(errExtent)
		}
		f := pack.frames[p.frame]
		length := int(min(int64(e.length), f.dataEnd-int64(e.offset)))

		p.compressed = r.keepFrames && int64(length) == f.dataEnd-f.data
		filled := length
		if p.compressed {
			filled = int(f.storedEnd - f.stored)
		}
		if size+filled > len(r.window) && size > 0 {
			break
		}
		if filled > len(r.window) {
			r.window = make([]byte, filled)
		}

		p.offset = int(int64(e.offset) - f.data)
		p.to = r.window[size : size+filled]
		if !r.acceptRefs(f, p.offset, length) {
			return nil, pack.explain(errExtent)
		}
		pieces[e.pack] = append(pieces[e.pack], p)
		r.addSegment(p, length)
		size += filled
		e.offset += uint32(length)
		e.length -= uint32(length)
		if e.length == 0 {
			r.uses[e.pack]--
			r.extents = r.extents[1:]
		}
	}
	return pieces, nil
}

// addSegment adds a piece to r.unread. Consecutive uncompressed pieces are adjacent in the window.
func (r *tarReader) addSegment(p piece, length int) {
	n := len(r.unread)
	if p.compressed || n == 0 || r.unread[n-1].compressed {
		r.unread = append(r.unread, segment{data: p.to, compressed: p.compressed, length: length})
		return
	}

	last := &r.unread[n-1]
	last.length += length
	last.data = last.data[:last.length]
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
