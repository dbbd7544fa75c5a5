package clusterbackup

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"

	"filippo.io/age"

	"github.com/skein-dev/skein/internal/backup/blocks"
)

// A packWriter stores the blocks of one backup. It uploads packs while it fills the next.
type packWriter struct {
	store     Store
	id        string // of the backup
	scheduled bool   // the backup belongs to a schedule
	set       *set
	recipient age.Recipient
	packSize  int64

	hasher  *blocks.Hasher
	known   blocks.Index[location]
	packs   []packState
	builder packBuilder // becomes the next element of packs
	added   int64       // the size of the packs that were written

	sealed  bytes.Buffer // for the next upload
	uploads []packUpload // running, the oldest first
	err     error        // the first error of an upload
}

type packUpload struct {
	sealed bytes.Buffer
	done   chan error
}

// A location is the position of a block in a decompressed pack.
type location struct {
	pack, offset uint32
	size         uint32 // includes the flag appended
}

// appended marks a block that the backup needs. A separate field would cost four bytes per block.
const appended = 1 << 31

type packState struct {
	name string
	size int64 // of the file
	data int64 // the size of its blocks
}

// put stores a block unless it is known.
func (w *packWriter) put(ctx context.Context, id blocks.ID, data []byte) error {
	if w.known.Find(id) != nil || w.err != nil {
		return w.err
	}
	// A wrong ID would corrupt every later backup that contains the block.
	if len(data) == 0 || len(data) > blocks.MaxSize || w.hasher.Sum(data) != id {
		return fmt.Errorf("block %s was damaged in transit", id)
	}

	w.known.Add(id, location{pack: uint32(len(w.packs)), offset: uint32(w.builder.size), size: uint32(len(data))})
	w.builder.add(id, data)
	return w.uploadIfFull(ctx)
}

// putFrame stores a frame as it is.
func (w *packWriter) putFrame(ctx context.Context, f blocks.Frame) error {
	if w.err != nil {
		return w.err
	}

	offset := uint32(w.builder.size)
	for ref := range blocks.Refs(f.Refs) {
		w.known.Add(ref.ID, location{pack: uint32(len(w.packs)), offset: offset, size: uint32(ref.Size)})
		offset += uint32(ref.Size)
	}
	w.builder.addFrame(f)
	return w.uploadIfFull(ctx)
}

func (w *packWriter) uploadIfFull(ctx context.Context) error {
	b := &w.builder
	if b.storedSize() < w.packSize && b.size < fullPackData && b.count < fullPackBlocks {
		return nil
	}
	return w.startUpload(ctx)
}

// use returns the extent of a block, and records that the backup needs it.
func (w *packWriter) use(id blocks.ID, size int) (extent, error) {
	at := w.known.Find(id)
	if at == nil || int(at.size&^appended) != size {
		return extent{}, fmt.Errorf("block %s of %d bytes was not stored", id, size)
	}
	at.size |= appended
	return extent{pack: at.pack, offset: at.offset, length: uint32(size)}, nil
}

func (w *packWriter) startUpload(ctx context.Context) error {
	if w.waitUntil(parallelism(w.store)-1) != nil || w.builder.count == 0 {
		return w.err
	}
	data := w.builder.size
	var index []byte
	index, w.err = w.builder.finish(&w.sealed, w.recipient)
	if w.err != nil {
		return w.err
	}
	sum := sha256.Sum256(w.sealed.Bytes())
	p := packState{name: packName(sum[:]), size: int64(w.sealed.Len()), data: data}
	w.packs = append(w.packs, p)
	w.added = w.added + p.size + int64(len(index)+w.set.aead.Overhead())

	u := packUpload{sealed: w.sealed, done: make(chan error, 1)}
	w.sealed = bytes.Buffer{}
	w.uploads = append(w.uploads, u)
	go func() { u.done <- w.upload(ctx, p.name, u.sealed.Bytes(), index) }()
	return nil
}

// upload stores a pack and reads it back. The index then makes it available to other backups.
func (w *packWriter) upload(ctx context.Context, name string, pack, index []byte) error {
	path := packPath(w.set.name, name+packSuffix)
	if err := w.store.Put(ctx, path, bytes.NewReader(pack), int64(len(pack))); err != nil {
		return fmt.Errorf("write %s: %w", path, err)
	}
	switch ok, err := hasContent(ctx, w.store, path, pack); {
	case err != nil:
		return err
	case !ok:
		return damaged(w.id, "%s does not match its checksum", path)
	}
	return w.set.putSealed(ctx, w.store, packPath(w.set.name, name+indexSuffix), index)
}

// wait waits for all uploads.
func (w *packWriter) wait() error { return w.waitUntil(0) }

// waitUntil waits until at most n uploads are running. It keeps the buffer of a finished one.
func (w *packWriter) waitUntil(n int) error {
	for len(w.uploads) > n {
		w.err = cmp.Or(w.err, <-w.uploads[0].done)
		w.sealed = w.uploads[0].sealed
		w.uploads = slices.Delete(w.uploads, 0, 1)
	}
	return w.err
}

// flush stores the remaining blocks, and returns the packs that the backup needs.
func (w *packWriter) flush(ctx context.Context) ([]packUse, error) {
	if w.startUpload(ctx) != nil || w.wait() != nil {
		return nil, w.err
	}
	used := make([]int64, len(w.packs))
	for at := range w.known.Values() {
		if at.size&appended != 0 {
			used[at.pack] += int64(at.size &^ appended)
		}
	}
	var packs []packUse
	for i, p := range w.packs {
		if used[i] > 0 {
			packs = append(packs, packUse{name: p.name, size: p.size, percent: 100 * used[i] / p.data})
		}
	}
	return packs, nil
}

// matchesName reports whether a pack exists and has the checksum in its name.
func matchesName(ctx context.Context, store Store, set, name string) (bool, error) {
	path := packPath(set, name+packSuffix)
	sum := sha256.New()
	r, err := store.Open(ctx, path)
	if err == nil {
		defer r.Close()
		_, err = io.Copy(sum, io.LimitReader(r, maxPackSize+1))
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return false, fmt.Errorf("read %s: %w", path, err)
	}
	return packName(sum.Sum(nil)) == name, ctx.Err()
}
