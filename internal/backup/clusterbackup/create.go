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
	"strings"
	"sync"
	"time"

	"filippo.io/age"

	"github.com/skein-dev/skein/internal/signals/interrupt"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Options configure Begin.
type Options struct {
	Time      time.Time
	Namespace string // the namespace that is exported; empty for the whole cluster
	Schedule  string // see Record
	Cluster   string // see Record; an export sets it
	// Labels describe the backup. They are not encrypted.
	Labels map[string]string
	// Stored is called after each part, with its size. It may be nil.
	Stored func(p Part, size int64)
	// Waiting is called with the reason for a pause of the export. It may be nil.
	Waiting func(reason string)
	// Progress is called while a part is read. total is an estimate, or 0. Progress may be nil.
	Progress func(read, total int64)

	packSize int64 // replaces defaultPackSize in tests
}

// cleanupTimeout bounds the removal of a failed backup's files.
const cleanupTimeout = 15 * time.Second

var (
	errOrder     = errors.New("the export's messages are out of order")
	errTruncated = errors.New("the export ended before all data was sent")
)

func newWriter(store Store, key Key, opt Options) (*writer, error) {
	recipient, err := age.ParseX25519Recipient(key.Recipient)
	if err != nil {
		return nil, fmt.Errorf("parse the backup key: %w", err)
	}
	id := newID(key, opt)
	return &writer{
		store: store, key: key, opt: opt, recipient: recipient, contents: Contents{ID: id, Namespace: opt.Namespace},
		record: Record{
			Format: formatIncremental, ID: id, Time: opt.Time.UTC(), Cluster: opt.Cluster, Namespace: opt.Namespace, Schedule: opt.Schedule, Labels: opt.Labels,
		},
	}, nil
}

// A writer writes the directory of a backup.
type writer struct {
	store     Store
	key       Key
	opt       Options
	recipient age.Recipient
	record    Record
	contents  Contents

	mu      sync.Mutex // guards started and record.Files, so that files can be added concurrently
	started []string   // names in the store that may exist

	upload *upload // of the objects, while they are being written
	done   bool    // the export has sent everything
}

// exported reports whether a whole export was received.
func (w *writer) exported() bool {
	return w.done && w.upload == nil && len(w.contents.Of(Objects)) == 1
}

// putContents writes the contents, and reads the directory back.
func (w *writer) putContents(ctx context.Context) error {
	if err := w.contents.checkClaimNames(); err != nil {
		return fmt.Errorf("the export is invalid: %w", err)
	}
	w.contents.Cluster = w.record.Cluster
	w.record.summarize(&w.contents)
	if err := w.record.checkSummary(); err != nil {
		return fmt.Errorf("the export is invalid: %s %w", recordFile, err)
	}

	data, err := json.MarshalIndent(w.contents, "", "  ")
	if err != nil {
		return err
	}
	if err := w.addEncrypted(ctx, contentsFile, data); err != nil {
		return err
	}
	if err := checkFiles(ctx, w.store, &w.record); err != nil {
		return fmt.Errorf("read back the backup: %w", err)
	}
	return nil
}

// putRecord marks the backup as finished.
func (w *writer) putRecord(ctx context.Context) error {
	slices.SortFunc(w.record.Files, func(a, b File) int { return strings.Compare(a.Name, b.Name) })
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

// receive handles a message of an export that has no blocks.
func (w *writer) receive(ctx context.Context, m *skeinv1.ExportClusterResponse) error {
	switch m := m.GetMessage().(type) {
	case *skeinv1.ExportClusterResponse_Start:
		w.record.Cluster = m.Start.GetClusterId()
		w.contents.Version = m.Start.GetVersion()
		w.contents.HostPaths = m.Start.GetHostPaths()
		for _, id := range m.Start.GetRestoredFrom() {
			if clusterPattern.MatchString(id) { // it was read from a record, which anyone could have edited
				w.contents.RestoredFrom = append(w.contents.RestoredFrom, id)
			}
		}
	case *skeinv1.ExportClusterResponse_Part:
		return w.beginObjects(ctx, m.Part)
	case *skeinv1.ExportClusterResponse_Chunk:
		if w.upload == nil {
			return errOrder
		}
		return w.upload.write(m.Chunk)
	case *skeinv1.ExportClusterResponse_PartEnd:
		if w.upload == nil {
			return errOrder
		}
		return w.endObjects(m.PartEnd)
	case *skeinv1.ExportClusterResponse_Warning:
		w.contents.Warnings = append(w.contents.Warnings, m.Warning)
	case *skeinv1.ExportClusterResponse_PartAbort:
		return errOrder // only a part that consists of blocks can be aborted
	case *skeinv1.ExportClusterResponse_Missing:
		return w.addMissing(m.Missing)
	case *skeinv1.ExportClusterResponse_MissingPath:
		w.contents.MissingPaths = append(w.contents.MissingPaths, unsavedPathOf(m.MissingPath))
	case *skeinv1.ExportClusterResponse_OmittedPath:
		w.contents.OmittedPaths = append(w.contents.OmittedPaths, unsavedPathOf(m.OmittedPath))
	case *skeinv1.ExportClusterResponse_Instant:
		w.contents.Instants = append(w.contents.Instants, instantOf(m.Instant))
	case *skeinv1.ExportClusterResponse_Waiting:
		if w.opt.Waiting != nil {
			w.opt.Waiting(m.Waiting)
		}
	case *skeinv1.ExportClusterResponse_Done:
		w.done = true
	}
	return nil
}

func (w *writer) reportProgress(read, total int64) {
	if read > 0 && w.opt.Progress != nil {
		w.opt.Progress(read, total)
	}
}

func (w *writer) addMissing(m *skeinv1.ExportMissing) error {
	c := &w.contents
	switch {
	case w.upload != nil:
		return errOrder
	case len(m.GetClaims()) > 0:
		c.Missing = append(c.Missing, MissingData{Namespace: m.GetNamespace(), Claims: m.GetClaims(), Reason: m.GetReason(), Hint: m.GetHint()})
	case m.GetImage() != "":
		c.MissingImages = append(c.MissingImages, MissingImage{Image: m.GetImage(), Reason: m.GetReason(), Hint: m.GetHint()})
	default:
		return errors.New("the cluster could not export an unknown kind of data; upgrade skein")
	}
	return nil
}

func (w *writer) beginObjects(ctx context.Context, p *skeinv1.ExportPart) (err error) {
	if w.upload != nil {
		return errOrder
	}
	if p.GetKind() != skeinv1.ExportPartKind_EXPORT_PART_KIND_OBJECTS {
		return errors.New("the cluster exported an unknown kind of data; upgrade skein")
	}

	w.upload, err = w.startUpload(ctx, objectsFile, p.GetSizeHint())
	return err
}

func (w *writer) endObjects(end *skeinv1.ExportPartEnd) error {
	sum := w.upload.plain.Sum(nil)
	if !bytes.Equal(sum, end.GetSha256()) {
		return fmt.Errorf("%s was damaged in transit", objectsFile)
	}
	f, err := w.upload.finish()
	w.upload = nil
	if err != nil {
		return err
	}

	part := Part{Kind: Objects, File: objectsFile, SHA256: hex.EncodeToString(sum)}
	w.record.Files = append(w.record.Files, f)
	w.contents.Parts = append(w.contents.Parts, part)
	if w.opt.Stored != nil {
		w.opt.Stored(part, f.Size)
	}
	return nil
}

// putKey writes the key.
func (w *writer) putKey(ctx context.Context) error {
	return w.add(ctx, keyFile, bytes.NewReader(w.key.Encrypted), int64(len(w.key.Encrypted)))
}

func (w *writer) addEncrypted(ctx context.Context, name string, data []byte) error {
	encrypted, err := age.EncryptReader(bytes.NewReader(data), w.recipient)
	if err != nil {
		return err
	}
	return w.add(ctx, name, encrypted, int64(len(data)))
}

// add stores a file and lists it in the record.
func (w *writer) add(ctx context.Context, name string, r io.Reader, sizeHint int64) error {
	f, err := w.put(ctx, name, r, sizeHint)

	w.mu.Lock()
	defer w.mu.Unlock()
	w.record.Files = append(w.record.Files, f)
	return err
}

// put stores a file of the backup and returns its size and checksum.
func (w *writer) put(ctx context.Context, name string, r io.Reader, sizeHint int64) (File, error) {
	path := w.record.ID + "/" + name
	w.mu.Lock()
	w.started = append(w.started, path)
	w.mu.Unlock()

	sum := newChecksum()
	if err := w.store.Put(ctx, path, io.TeeReader(r, sum), sizeHint); err != nil {
		return File{}, fmt.Errorf("write %s: %w", name, err)
	}
	return sum.file(name), nil
}

// abort removes the files of a failed backup, starting with the record.
func (w *writer) abort(ctx context.Context) {
	if w.upload != nil {
		w.upload.end(errors.New("backup aborted")) // the store could mistake a wrapped EOF for the end of the data
	}
	ctx, cancel := interrupt.Cleanup(ctx, cleanupTimeout)
	defer cancel()
	for _, name := range slices.Backward(w.started) {
		// Leftovers are reported as unfinished, but a record that remains must keep its files.
		if err := w.store.Remove(ctx, name); err != nil && name == w.record.ID+"/"+recordFile {
			return
		}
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
	u.end(nil)
	return u.file, u.err
}

// end ends the data with an error, or with EOF if cause is nil, and waits for the store.
func (u *upload) end(cause error) {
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
