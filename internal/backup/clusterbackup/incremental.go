package clusterbackup

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"hash"
	"io/fs"
	"iter"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/skein-dev/skein/internal/backup/blocks"
)

// A running backup rewrites the file "running" every leaseRenewal, and no packs are deleted until
// that file is leaseDuration old. This only keeps backups from failing. Their integrity depends on
// no clock; see collect.
const (
	leaseRenewal  = 3 * time.Minute
	leaseDuration = 15 * time.Minute
)

// A Writer writes a backup. It is not safe for concurrent use, and its use must end
// with Commit or Abort.
type Writer struct {
	ctx       context.Context // a blocks.Sink has no parameter for it
	files     *writer
	packs     *packWriter
	lists     []partList
	fresh     bool
	stopLease func()
}

// A partList holds the extents of a part until the names of all packs are known.
type partList struct {
	part    int // an index into Contents.Parts
	extents []extent
}

// Begin starts a backup. ctx applies to the whole backup.
func Begin(ctx context.Context, store Store, inc *Incremental, opt Options) (*Writer, error) {
	l, err := scan(ctx, store)
	if errors.Is(err, fs.ErrNotExist) {
		// The first backup creates the directory.
		l = &listing{}
		err = nil
	}
	if err != nil {
		return nil, err
	}
	s, err := findSet(ctx, store, l, inc)
	if err != nil {
		return nil, err
	}
	isNew := s.name == ""
	if isNew {
		if err := s.create(inc); err != nil {
			return nil, err
		}
	}
	files, err := newWriter(store, s.key, opt)
	if err != nil {
		return nil, err
	}
	files.record.Packs = &Packs{Set: s.name}
	files.contents.BlockKey = s.blockKey[:]
	w := &Writer{ctx: ctx, files: files, fresh: isNew && len(l.sets) > 0, stopLease: func() {}}
	w.packs = &packWriter{
		store: store, id: files.record.ID, scheduled: opt.Schedule != "", set: s, recipient: files.recipient,
		packSize: cmp.Or(opt.packSize, defaultPackSize), hasher: s.blockKey.NewHasher(),
	}
	if err := w.start(l, isNew); err != nil {
		w.Abort()
		return nil, err
	}
	return w, nil
}

func (w *Writer) start(l *listing, isNew bool) (err error) {
	if w.packs.builder.encoder, err = blocks.NewEncoder(nil); err != nil {
		return err
	}

	// Buffers that grow would leave several times their size as garbage.
	capacity := int(w.packs.packSize + w.packs.packSize/6)
	w.packs.builder.frames = make([]byte, 0, capacity)
	w.packs.sealed = *bytes.NewBuffer(make([]byte, 0, capacity))

	if err := w.startLease(); err != nil {
		return err
	}

	var steps errgroup.Group
	steps.Go(func() error { return w.files.putKey(w.ctx) })
	steps.Go(func() error {
		if isNew {
			return w.packs.set.put(w.ctx, w.files.store)
		}
		return w.packs.loadKnown(w.ctx, l, w.files.record.Namespace)
	})
	return steps.Wait()
}

func (w *Writer) startLease() error {
	if _, err := w.files.put(w.ctx, runningFile, strings.NewReader(""), 0); err != nil {
		return err
	}
	store := w.files.store
	path := w.files.record.ID + "/" + runningFile
	ctx, cancel := context.WithCancel(w.ctx)
	stopped := make(chan struct{})
	w.stopLease = func() {
		cancel()
		<-stopped
	}
	go func() {
		defer close(stopped)
		for tick := time.Tick(leaseRenewal); ; {
			select {
			case <-ctx.Done():
				return
			case <-tick:
				_ = store.Put(ctx, path, strings.NewReader(""), 0) // Commit detects the consequences
			}
		}
	}()
	return nil
}

// Fresh reports whether the store has incremental backups whose packs this one cannot use.
func (w *Writer) Fresh() bool { return w.fresh }

// BlockKey returns the key of the block IDs.
func (w *Writer) BlockKey() *blocks.Key { return &w.packs.set.blockKey }

// Known returns the IDs of the stored blocks. It must not be used concurrently with a PartWriter.
func (w *Writer) Known() iter.Seq[blocks.ID] { return w.packs.known.IDs() }

// A PartWriter is the blocks.Sink for one part. The blocks that it appends must form a tar file.
type PartWriter struct {
	w       *Writer
	extents []extent
	refs    hash.Hash // of the appended Refs
	last    blocks.Ref
	size    int64
	frames  int
	buf     [blocks.RefSize]byte
}

// NewPart starts a part. The part is not in the backup until End is called.
func (w *Writer) NewPart() *PartWriter {
	return &PartWriter{w: w, refs: sha256.New()}
}

// Has implements blocks.Sink.
func (p *PartWriter) Has(id blocks.ID) bool {
	return p.w.packs.known.Find(id) != nil
}

// Put implements blocks.Sink.
func (p *PartWriter) Put(id blocks.ID, data []byte) error { return p.w.packs.put(p.w.ctx, id, data) }

// verifyInterval is how many frames of a part are received for each one whose IDs are computed again.
// The checksum of a frame detects damage on its way. The samples detect a node that builds wrong frames.
const verifyInterval = 64

// PutFrame implements blocks.FrameSink.
func (p *PartWriter) PutFrame(f blocks.Frame) error {
	if p.frames%verifyInterval == 0 {
		if err := f.Verify(p.w.packs.hasher); err != nil {
			return err
		}
	}
	p.frames++
	return p.w.packs.putFrame(p.w.ctx, f)
}

// Append implements blocks.Sink.
func (p *PartWriter) Append(id blocks.ID, size int) error {
	e, err := p.w.packs.use(id, size)
	if err != nil {
		return err
	}
	p.refs.Write(blocks.Ref{ID: id, Size: size}.AppendTo(p.buf[:0]))
	p.last = blocks.Ref{ID: id, Size: size}
	p.size += int64(size)
	if n := len(p.extents) - 1; n >= 0 && p.extents[n].pack == e.pack && p.extents[n].offset+p.extents[n].length == e.offset {
		p.extents[n].length += e.length
	} else {
		p.extents = append(p.extents, e)
	}
	return nil
}

// End adds the part to the backup. part has any kind but Objects, and describes the data; End
// sets its file, size and checksums.
func (p *PartWriter) End(part Part) {
	files := p.w.files
	part.File = fmt.Sprintf("%s-%d.list.zst.age", part.Kind, len(files.contents.Of(part.Kind))+1)
	part.Size = p.size
	part.Blocks = hex.EncodeToString(p.refs.Sum(nil))
	part.LastBlock = p.last.AppendTo(nil)
	p.w.lists = append(p.w.lists, partList{part: len(files.contents.Parts), extents: p.extents})
	files.contents.Parts = append(files.contents.Parts, part)
	if files.opt.Stored != nil {
		files.opt.Stored(part, p.size)
	}
}

// Commit stores the rest of the backup and marks it as finished. If it fails, it aborts the backup.
func (w *Writer) Commit() (*Record, *Contents, error) {
	if err := w.commit(); err != nil {
		w.Abort()
		return nil, nil, err
	}
	w.stopLease()
	_ = w.files.store.Remove(w.ctx, w.files.record.ID+"/"+runningFile) // it has no meaning beside a record
	return &w.files.record, &w.files.contents, nil
}

func (w *Writer) commit() error {
	packs, err := w.packs.flush(w.ctx)
	if err != nil {
		return err
	}
	record := &w.files.record
	record.DataOnly = len(w.files.contents.Of(Objects)) == 0
	record.Packs.Added = w.packs.added
	var text bytes.Buffer
	for _, p := range packs {
		record.Packs.Count++
		record.Packs.Size += p.size
		fmt.Fprintln(&text, p.name, p.size, p.percent)
	}
	if text.Len() > maxMetadata {
		return fmt.Errorf("the backup needs too many packs (%d); back up each namespace separately", len(packs))
	}

	// Each file costs a distant store several round trips.
	var steps errgroup.Group
	steps.Go(func() error { return w.files.add(w.ctx, packsFile, &text, int64(text.Len())) })
	steps.Go(func() error { return forEach(w.ctx, w.lists, w.putList) })
	if err := steps.Wait(); err != nil {
		return err
	}

	steps.Go(func() error { return w.confirm(packs) })
	steps.Go(func() error { return w.files.putContents(w.ctx) })
	if err := steps.Wait(); err != nil {
		return err
	}
	return w.files.putRecord(w.ctx)
}

func (w *Writer) putList(ctx context.Context, l partList) error {
	part := &w.files.contents.Parts[l.part]
	var list bytes.Buffer
	z, err := blocks.NewEncoder(&list)
	if err != nil {
		return err
	}
	for _, e := range l.extents {
		fmt.Fprintln(z, w.packs.packs[e.pack].name, e.offset, e.length)
	}
	if err := z.Close(); err != nil {
		return err
	}
	sum := sha256.Sum256(list.Bytes())
	part.SHA256 = hex.EncodeToString(sum[:])
	return w.files.addEncrypted(ctx, part.File, list.Bytes())
}

// confirm checks that no pack was deleted, or chosen for deletion, before packs.txt protected it.
func (w *Writer) confirm(packs []packUse) error {
	l, err := scan(w.ctx, w.files.store)
	if err != nil {
		return err
	}
	s := w.packs.set
	for _, p := range packs {
		_, indexed := l.sets[s.name][p.name+indexSuffix]
		if !indexed || l.packProblem(s.name, p) != "" {
			return fmt.Errorf("%s was deleted or damaged during the backup; the next backup stores its data again", packPath(s.name, p.name+packSuffix))
		}
	}
	if _, ok := l.sets[s.name][setFile]; !ok {
		return s.put(w.ctx, w.files.store)
	}
	return nil
}

// Abort tries to remove the backup's directory. Its packs remain for the next backup.
func (w *Writer) Abort() {
	_ = w.packs.wait() // the caller has the error that matters
	w.stopLease()
	w.files.abort(w.ctx)
}
