package clusterbackup

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"sort"

	"filippo.io/age"
	"golang.org/x/sync/errgroup"
)

const (
	// age encrypts chunks of ageChunk bytes, and adds ageOverhead bytes to each.
	ageChunk    = 64 << 10
	ageOverhead = 16
	// maxGap is the number of unneeded bytes that are downloaded to save a request.
	maxGap = 256 << 10
)

// A packReader reads ranges of one pack.
type packReader struct {
	id      string // of the backup
	file    *rangeReader
	plain   io.ReaderAt
	payload int64 // the offset of the first chunk in the file
	frames  []frame

	// The frame that was read last, still compressed. The next read often starts in it.
	last      int
	lastFrame []byte
}

func (b *Backup) openPack(ctx context.Context, p packUse) (*packReader, error) {
	r := &packReader{id: b.Record.ID, last: -1}
	r.file = &rangeReader{ctx: ctx, store: b.store, path: packPath(b.Record.Packs.Set, p.name+packSuffix), size: p.size}
	defer r.file.release()
	plain, size, err := age.DecryptReaderAt(r.file, p.size, b.key...)
	if err != nil {
		return nil, r.explain(err)
	}
	r.plain = plain
	r.payload = p.size - size - (size+ageChunk-1)/ageChunk*ageOverhead
	trailer, err := r.readAt(nil, size-4, size)
	if err != nil {
		return nil, err
	}
	r.expect(size)
	table, err := r.readAt(nil, size-4-int64(binary.BigEndian.Uint32(trailer)), size-4)
	if err != nil {
		return nil, err
	}
	if r.frames, err = parseTable(table); err != nil {
		return nil, r.explain(err)
	}
	return r, nil
}

// explain returns the store's error if there was one, and otherwise reports err as damage.
func (r *packReader) explain(err error) error {
	switch failure := r.file.err; {
	case errors.Is(failure, fs.ErrNotExist):
		return damaged(r.id, "%s is missing", r.file.path)
	case failure != nil:
		return fmt.Errorf("read %s: %w", r.file.path, failure)
	}
	return damaged(r.id, "%s: %v", r.file.path, err)
}

// expect announces that the decrypted pack is about to be read up to end.
func (r *packReader) expect(end int64) {
	r.file.expected = r.payload + (end+ageChunk-1)/ageChunk*(ageChunk+ageOverhead)
}

// readAt reads a range of the decrypted pack, reusing buf.
func (r *packReader) readAt(buf []byte, start, end int64) ([]byte, error) {
	if start < 0 {
		return nil, r.explain(errTable)
	}
	buf = append(buf[:0], make([]byte, end-start)...)
	if n, err := r.plain.ReadAt(buf, start); n < len(buf) {
		return nil, r.explain(err)
	}
	return buf, nil
}

// frameAt returns the number of the frame that contains an offset of the decompressed pack.
func (r *packReader) frameAt(offset int64) int {
	return sort.Search(len(r.frames), func(i int) bool { return r.frames[i].dataEnd > offset })
}

// A piece is the destination of data from one frame.
type piece struct {
	frame, offset int
	to            []byte
	compressed    bool // to receives the whole frame as it is stored
}

// fill copies the pieces, which are sorted by frame. It reads each frame once, and nearby frames in
// one request.
func (r *packReader) fill(pieces []piece, decoder *frameDecoder) error {
	defer r.file.release()

	var decoding errgroup.Group
	readErr := r.readFrames(pieces, func(stored []byte, pieces []piece) {
		buf := <-decoder.idle
		buf.stored = append(buf.stored[:0], stored...)
		decoding.Go(func() error {
			defer func() { decoder.idle <- buf }()
			return decoder.decode(r.frames[pieces[0].frame], buf, pieces)
		})
	})
	if err := decoding.Wait(); err != nil {
		return r.explain(err)
	}
	return readErr
}

// readFrames calls use with each frame that has pieces. use must not retain stored.
func (r *packReader) readFrames(pieces []piece, use func(stored []byte, pieces []piece)) error {
	requested := -1 // the last frame that the current request covers
	for len(pieces) > 0 {
		number := pieces[0].frame
		if number > requested {
			requested = r.lastNearbyFrame(pieces)
			r.expect(r.frames[requested].storedEnd)
		}
		if err := r.readFrame(number); err != nil {
			return err
		}

		n := sort.Search(len(pieces), func(i int) bool { return pieces[i].frame > number })
		use(r.lastFrame, pieces[:n])
		pieces = pieces[n:]
	}
	return nil
}

// lastNearbyFrame returns the last frame of the pieces before the first gap of more than maxGap.
func (r *packReader) lastNearbyFrame(pieces []piece) int {
	last := pieces[0].frame
	for _, p := range pieces {
		if r.frames[p.frame].stored-r.frames[last].storedEnd > maxGap {
			break
		}
		last = p.frame
	}
	return last
}

// readFrame sets lastFrame.
func (r *packReader) readFrame(number int) (err error) {
	if r.last == number {
		return nil
	}

	f := r.frames[number]
	r.last = -1
	r.lastFrame, err = r.readAt(r.lastFrame, f.stored, f.storedEnd)
	if err == nil {
		r.last = number
	}
	return err
}

// A rangeReader is an io.ReaderAt for a stored file. It serves ascending reads up to the offset
// expected from one request. It is not safe for concurrent use.
type rangeReader struct {
	ctx      context.Context // io.ReaderAt has no parameter for it
	store    Store
	path     string
	size     int64
	expected int64
	err      error // a failure of the store

	body     io.ReadCloser
	pos, end int64 // the unread range of body
}

func (r *rangeReader) ReadAt(b []byte, offset int64) (n int, err error) {
	r.err = r.ctx.Err()
	if r.err != nil {
		return 0, r.err
	}
	if end := offset + int64(len(b)); r.body == nil || offset < r.pos || end > r.end {
		r.release()
		r.pos = offset
		r.end = min(max(end, r.expected), r.size)
		r.body, r.err = r.store.OpenRange(r.ctx, r.path, r.pos, r.end-r.pos)
		if r.err != nil {
			r.body = nil
			return 0, r.err
		}
	}
	if _, err = io.CopyN(io.Discard, r.body, offset-r.pos); err == nil {
		n, err = io.ReadFull(r.body, b)
	}
	r.pos = offset + int64(n)
	if err != nil && err != io.EOF && err != io.ErrUnexpectedEOF { //nolint:errorlint // the store wraps its failures; these mean a short file
		r.err = err
	}
	return n, err
}

// release ends the current request.
func (r *rangeReader) release() {
	if r.body != nil {
		_ = r.body.Close()
		r.body = nil
	}
}
