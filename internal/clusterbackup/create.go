package clusterbackup

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"hash"
	"io"
	"slices"
	"time"

	"filippo.io/age"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A Source passes the messages of ClusterBackupService.ExportCluster to send, in order.
type Source func(ctx context.Context, send func(*skeinv1.ExportClusterResponse) error) error

// Options configure Create.
type Options struct {
	Key       Key
	Time      time.Time
	Namespace string // the namespace that the Source exports; empty for the whole cluster
	Schedule  string // see Record
	// Stored is called after each part. It may be nil.
	Stored func(p Part, size int64)
}

// cleanupTimeout bounds the removal of a failed backup's files.
const cleanupTimeout = 15 * time.Second

// Create writes a backup, reads it back, and then marks it as complete. If it fails, it tries to
// remove the files that it wrote.
func Create(ctx context.Context, store Store, source Source, opt Options) (*Record, *Contents, error) {
	recipient, err := age.ParseX25519Recipient(opt.Key.Recipient)
	if err != nil {
		return nil, nil, fmt.Errorf("parse the backup key: %w", err)
	}
	id := newID(opt)
	w := &writer{
		store: store, opt: opt, recipient: recipient,
		record:   Record{Format: format, ID: id, Time: opt.Time.UTC(), Namespace: opt.Namespace, Schedule: opt.Schedule},
		contents: Contents{ID: id, Namespace: opt.Namespace},
	}
	if err := w.run(ctx, source); err != nil {
		w.abort(ctx, err)
		return nil, nil, err
	}
	return &w.record, &w.contents, nil
}

type writer struct {
	store     Store
	opt       Options
	recipient age.Recipient
	record    Record
	contents  Contents

	started []string // names in the store that may exist
	part    Part     // the part being written
	upload  *upload  // the upload of part; nil between parts
	done    bool     // the Source has sent everything
}

func (w *writer) run(ctx context.Context, source Source) error {
	if err := source(ctx, func(m *skeinv1.ExportClusterResponse) error { return w.receive(ctx, m) }); err != nil {
		return err
	}
	if !w.done || w.upload != nil || len(w.contents.Of(Objects)) != 1 {
		return errors.New("the export ended before all data was sent")
	}
	if err := w.putContents(ctx); err != nil {
		return err
	}
	if err := Check(ctx, w.store, &w.record); err != nil {
		return fmt.Errorf("read back the backup: %w", err)
	}
	data, err := json.MarshalIndent(w.record, "", "  ")
	if err != nil {
		return err
	}
	f, err := w.put(ctx, recordFile, bytes.NewReader(append(data, '\n')), int64(len(data)))
	if err != nil {
		return err
	}
	return copyFile(ctx, io.Discard, w.store, w.record.ID, f)
}

func (w *writer) receive(ctx context.Context, m *skeinv1.ExportClusterResponse) error {
	errOrder := errors.New("the export's messages are out of order")
	switch m := m.GetMessage().(type) {
	case *skeinv1.ExportClusterResponse_Start:
		w.record.Cluster, w.contents.Version = m.Start.GetClusterId(), m.Start.GetVersion()
		// Write the key first, so that an unwritable store fails the backup before any Pod is
		// frozen.
		f, err := w.put(ctx, keyFile, bytes.NewReader(w.opt.Key.Encrypted), int64(len(w.opt.Key.Encrypted)))
		w.record.Files = append(w.record.Files, f)
		return err
	case *skeinv1.ExportClusterResponse_Part:
		if w.upload != nil || len(w.record.Files) == 0 {
			return errOrder
		}
		return w.beginPart(ctx, m.Part)
	case *skeinv1.ExportClusterResponse_Chunk:
		if w.upload == nil {
			return errOrder
		}
		return w.upload.write(m.Chunk)
	case *skeinv1.ExportClusterResponse_PartEnd:
		if w.upload == nil {
			return errOrder
		}
		return w.endPart(m.PartEnd)
	case *skeinv1.ExportClusterResponse_Warning:
		w.contents.Warnings = append(w.contents.Warnings, m.Warning)
	case *skeinv1.ExportClusterResponse_Done:
		w.done = true
	}
	return nil
}

func (w *writer) beginPart(ctx context.Context, p *skeinv1.ExportPart) (err error) {
	w.part = Part{Image: p.GetImage()}
	switch p.GetKind() {
	case skeinv1.ExportPartKind_EXPORT_PART_KIND_OBJECTS:
		w.part.Kind, w.part.File = Objects, "objects.json.age"
	case skeinv1.ExportPartKind_EXPORT_PART_KIND_IMAGE:
		w.part.Kind, w.part.File = Image, fmt.Sprintf("image-%d.tar.age", len(w.contents.Of(Image))+1)
	case skeinv1.ExportPartKind_EXPORT_PART_KIND_VOLUMES:
		w.part.Kind, w.part.File = Volumes, fmt.Sprintf("volumes-%d.tar.zst.age", len(w.contents.Of(Volumes))+1)
	default:
		return errors.New("the cluster exported an unknown kind of data; upgrade skein")
	}
	w.upload, err = w.startUpload(ctx, w.part.File, p.GetSizeHint())
	return err
}

func (w *writer) endPart(end *skeinv1.ExportPartEnd) error {
	sum := w.upload.plain.Sum(nil)
	if !bytes.Equal(sum, end.GetSha256()) {
		return fmt.Errorf("%s was damaged in transit", w.part.File)
	}
	f, err := w.upload.finish()
	if w.upload = nil; err != nil {
		return err
	}
	w.part.Namespace, w.part.Claims, w.part.SHA256 = end.GetNamespace(), end.GetClaims(), hex.EncodeToString(sum)
	w.record.Files, w.contents.Parts = append(w.record.Files, f), append(w.contents.Parts, w.part)
	if w.opt.Stored != nil {
		w.opt.Stored(w.part, f.Size)
	}
	return nil
}

func (w *writer) putContents(ctx context.Context) error {
	data, err := json.MarshalIndent(w.contents, "", "  ")
	if err != nil {
		return err
	}
	encrypted, err := age.EncryptReader(bytes.NewReader(data), w.recipient)
	if err != nil {
		return err
	}
	f, err := w.put(ctx, contentsFile, encrypted, int64(len(data)))
	w.record.Files = append(w.record.Files, f)
	return err
}

// put stores a file of the backup and returns its size and checksum.
func (w *writer) put(ctx context.Context, name string, r io.Reader, sizeHint int64) (File, error) {
	path := w.record.ID + "/" + name
	w.started = append(w.started, path)
	sum := newChecksum()
	if err := w.store.Put(ctx, path, io.TeeReader(r, sum), sizeHint); err != nil {
		return File{}, fmt.Errorf("write %s: %w", name, err)
	}
	return sum.file(name), nil
}

// abort removes the files of a failed backup, starting with the record.
func (w *writer) abort(ctx context.Context, cause error) {
	if w.upload != nil {
		w.upload.cancel(cause)
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
	defer cancel()
	for _, name := range slices.Backward(w.started) {
		_ = w.store.Remove(ctx, name) // leftovers are reported as incomplete
	}
}

// An upload encrypts data and passes it to a Store.Put that runs in a goroutine.
type upload struct {
	pipe  *io.PipeWriter
	plain hash.Hash

	finished chan struct{} // closed when file and err are set
	file     File
	err      error
}

func (w *writer) startUpload(ctx context.Context, name string, sizeHint int64) (*upload, error) {
	pr, pw := io.Pipe()
	encrypted, err := age.EncryptReader(pr, w.recipient)
	if err != nil {
		return nil, err
	}
	u := &upload{pipe: pw, plain: sha256.New(), finished: make(chan struct{})}
	go func() {
		defer close(u.finished)
		u.file, u.err = w.put(ctx, name, encrypted, sizeHint)
		pr.CloseWithError(u.err)
	}()
	return u, nil
}

func (u *upload) write(b []byte) error {
	u.plain.Write(b)
	_, err := u.pipe.Write(b)
	return err
}

func (u *upload) finish() (File, error) {
	u.cancel(nil)
	return u.file, u.err
}

// cancel ends the data with an error, or with EOF if cause is nil, and waits for the store.
func (u *upload) cancel(cause error) {
	if cause != nil {
		cause = errors.New("backup aborted") // the store could mistake a wrapped EOF for the end of the data
	}
	u.pipe.CloseWithError(cause)
	<-u.finished
}

// A checksum counts and hashes the bytes written to it.
type checksum struct {
	hash hash.Hash
	size int64
}

func newChecksum() *checksum { return &checksum{hash: sha256.New()} }

func (c *checksum) Write(b []byte) (int, error) {
	c.size += int64(len(b))
	return c.hash.Write(b)
}

func (c *checksum) file(name string) File {
	return File{Name: name, Size: c.size, SHA256: hex.EncodeToString(c.hash.Sum(nil))}
}
