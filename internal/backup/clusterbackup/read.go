package clusterbackup

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"

	"filippo.io/age"

	"github.com/skein-dev/skein/internal/backup/blocks"
)

// checkFiles compares the files in a backup's directory with their checksums.
func checkFiles(ctx context.Context, store Store, r *Record) error {
	return forEachSmall(ctx, store, r.Files, func(ctx context.Context, f File) error {
		return copyFile(ctx, io.Discard, store, r.ID, f)
	})
}

func copyFile(ctx context.Context, w io.Writer, store Store, id string, f File) error {
	r, err := openFile(ctx, store, id, f)
	if err != nil {
		return err
	}
	defer r.Close()
	_, err = io.Copy(w, r)
	return err
}

// A fileReader reads a stored file. It returns a DamagedError instead of EOF if the checksum
// differs.
type fileReader struct {
	io.ReadCloser
	ctx  context.Context
	id   string
	want File
	sum  *checksum
	err  error // the first error other than EOF
}

func openFile(ctx context.Context, store Store, id string, f File) (*fileReader, error) {
	r, err := store.Open(ctx, id+"/"+f.Name)
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", f.Name, err)
	}
	return &fileReader{ReadCloser: r, ctx: ctx, id: id, want: f, sum: newChecksum()}, nil
}

func (r *fileReader) Read(b []byte) (int, error) {
	if r.err == nil {
		r.err = r.ctx.Err() // reads of local files ignore the context
	}
	if r.err != nil {
		return 0, r.err
	}
	n, err := r.ReadCloser.Read(b)
	_, _ = r.sum.Write(b[:n])
	switch {
	case r.sum.size > r.want.Size, err == io.EOF && r.sum.file(r.want.Name) != r.want:
		r.err = damaged(r.id, "%s does not match its checksum", r.want.Name)
	case err != nil && err != io.EOF:
		r.err = fmt.Errorf("read %s: %w", r.want.Name, err)
	default:
		return n, err
	}
	return 0, r.err
}

// A Backup is a backup whose key has been decrypted.
type Backup struct {
	Record   *Record
	Contents Contents
	// Progress, if not nil, receives the approximate position in each part that is opened afterwards.
	// It may be called from another goroutine until the part is closed.
	Progress func(done, total int64)

	store  Store
	key    []age.Identity
	packs  []packUse
	window int64 // replaces defaultWindow in tests

	checked *checkedFrames // nil without RememberChecks
}

// A progress counts the bytes that were read from a part.
type progress struct {
	report      func(done, total int64) // may be nil
	done, total int64
}

func (p *progress) add(n int) {
	p.done += int64(n)
	if p.report != nil {
		p.report(p.done, p.total)
	}
}

// Open decrypts the key and the contents of a backup. It returns ErrWrongKey if none of the
// identities matches.
func Open(ctx context.Context, store Store, r *Record, identities []age.Identity) (*Backup, error) {
	var encrypted bytes.Buffer
	f, _ := r.file(keyFile)
	if err := copyFile(ctx, &encrypted, store, r.ID, f); err != nil {
		return nil, err
	}
	key, err := decryptKey(r.ID, encrypted.Bytes(), identities)
	if err != nil {
		return nil, err
	}
	b := &Backup{Record: r, store: store, key: key}
	data, err := b.ReadAll(ctx, Part{File: contentsFile})
	if err != nil {
		return nil, err
	}
	c := &b.Contents
	if json.Unmarshal(data, c) != nil || !c.matches(r) || !c.matchesSummary(r) {
		return nil, damaged(r.ID, "%s does not match %s", contentsFile, recordFile)
	}
	if b.packs, err = readPackList(ctx, store, r); err != nil {
		return nil, err
	}
	return b, nil
}

func (c *Contents) matches(r *Record) bool {
	objects := 1
	keySize := 0
	if r.DataOnly {
		objects = 0
	}
	if r.Packs != nil {
		keySize = len(blocks.Key{})
	}
	return c.ID == r.ID && c.Namespace == r.Namespace && len(c.Of(Objects)) == objects && len(c.BlockKey) == keySize
}

// ReadAll decrypts a part into memory.
func (b *Backup) ReadAll(ctx context.Context, p Part) ([]byte, error) {
	r, err := b.Read(ctx, p)
	if err != nil {
		return nil, err
	}
	defer r.Close()
	return io.ReadAll(r)
}

// Read decrypts a part. The reader returns EOF only after all checksums have matched. The data
// has the same form whether or not the backup is incremental.
func (b *Backup) Read(ctx context.Context, p Part) (io.ReadCloser, error) {
	r, err := b.read(ctx, p)
	if err != nil || p.Blocks == "" || p.Kind == Image {
		return r, err
	}
	return newCompressor(r), nil
}

// read is like Read, but does not compress the volumes of an incremental backup.
func (b *Backup) read(ctx context.Context, p Part) (io.ReadCloser, error) {
	if p.Blocks != "" {
		return b.ReadTar(ctx, p)
	}
	f, ok := b.Record.file(p.File)
	if !ok {
		return nil, damaged(b.Record.ID, "%s does not list %s", recordFile, p.File)
	}
	stored, err := openFile(ctx, b.store, b.Record.ID, f)
	if err != nil {
		return nil, err
	}
	r := &partReader{stored: stored, want: p.SHA256, sum: newChecksum()}
	if p.Kind != "" { // not a list of extents
		r.progress = progress{report: b.Progress, total: f.Size}
	}
	if r.plain, err = age.Decrypt(stored, b.key...); err != nil {
		_ = stored.Close()
		return nil, r.explain(err)
	}
	return r, nil
}

type partReader struct {
	stored *fileReader
	plain  io.Reader
	want   string // expected SHA-256; empty for the contents file, which does not list itself
	sum    *checksum

	progress progress
}

func (r *partReader) Read(b []byte) (int, error) {
	n, err := r.plain.Read(b)
	r.progress.add(n)
	_, _ = r.sum.Write(b[:n])
	switch {
	case err == io.EOF && r.want != "" && r.sum.file("").SHA256 != r.want:
		return 0, r.explain(errors.New("the file belongs to another backup"))
	case err != nil && err != io.EOF:
		return 0, r.explain(err)
	}
	return n, err
}

// explain returns the store's error if reading the file failed. Otherwise it reports err as damage
// to the backup.
func (r *partReader) explain(err error) error {
	if r.stored.err != nil {
		return r.stored.err
	}
	return damaged(r.stored.id, "%s: %v", r.stored.want.Name, err)
}

func (r *partReader) Close() error { return r.stored.Close() }
