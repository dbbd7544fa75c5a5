package backup

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"filippo.io/age"

	"github.com/skein-dev/skein/internal/storage/damage"
	"github.com/skein-dev/skein/runtime/volume/archive"
)

// upload writes the archive of a member's snapshot to the bucket and reads it back. It sets m.backup
// and m.index. It prepares the backup's record, but does not store it.
func (b *Backups) upload(ctx context.Context, m *member, id string, snapshot Snapshot) error {
	backup := m.newBackup(id)
	m.backup = backup // before the first request, so that discard finds it

	recipients := slices.Clone(m.recipients)
	var recorder *keyRecorder
	if backup.encrypted {
		recorder = &keyRecorder{recipient: recipients[0]}
		recipients[0] = recorder
	}

	write := func(w io.Writer) error { return b.writeArchive(ctx, m, w, recipients, snapshot) }
	size, sum, err := m.dir.putStream(ctx, backup.key, snapshot.Bytes, write)
	if err != nil {
		return err
	}

	backup.files[archiveSuffix] = time.Time{}

	var report damage.Report
	report, m.cache, err = snapshot.savedDamage(ctx, m.cache)
	if err != nil {
		return err
	}
	if err := m.markDamagedData(ctx, report); err != nil {
		return err
	}

	backup.size = size
	backup.record = &record{
		Moment:    snapshot.At.UTC(),
		Unfrozen:  snapshot.Unfrozen,
		Size:      size,
		SHA256:    sum,
		DataBytes: snapshot.Bytes,
		Key:       keyLabel(m.dir.target, id),
	}

	if backup.isFull() && size > rehashLimit { // see checkUnchanged
		object, err := m.dir.client.Stat(ctx, backup.key)
		if err != nil {
			return err
		}
		backup.record.ETag = object.ETag
	}

	if err := m.dir.readBack(ctx, backup, recorder); err != nil {
		return fmt.Errorf("read the backup back from %s: %w", m.dir, err)
	}
	return nil
}

// newBackup returns a backup of the member that has no objects yet.
func (m *member) newBackup(id string) *storedBackup {
	backup := &storedBackup{
		volume:    m.src.GetVolume(),
		id:        id,
		encrypted: len(m.recipients) > 0,
		files:     map[string]time.Time{},
	}
	if m.base != nil {
		backup.base = m.base.ID
	}

	backup.key = m.dir.target.GetPrefix() + backup.volume + "/" + backup.String()
	return backup
}

// writeArchive writes the archive of m.backup to w, encrypted if there are recipients. It sets
// m.index and m.cache.
func (b *Backups) writeArchive(
	ctx context.Context, m *member, w io.Writer, recipients []age.Recipient, snapshot Snapshot,
) error {
	plain, flush, err := encrypt(w, recipients)
	if err != nil {
		return err
	}

	about := b.metadata(m.src, m.backup.id, snapshot)
	m.cache = b.openCache(ctx, m.backup.volume, chainCache, snapshot)
	result, index, err := archive.WriteCached(ctx, plain, snapshot.Dir, about, m.base, m.cache)
	if err != nil {
		return err
	}
	m.index = index
	m.response.Notices = slices.Concat(m.response.Notices, snapshot.notices, result.Notices)

	return flush()
}

// putStream stores the output of write as an object, and returns its size and its SHA-256 in hex.
// write runs in another goroutine, and has always returned when putStream does.
func (d *directory) putStream(
	ctx context.Context, key string, sizeHint int64, write func(io.Writer) error,
) (size int64, sum string, err error) {
	hash := sha256.New()
	counter := &byteCounter{}
	reader, writer := io.Pipe()

	written := make(chan error, 1)
	go func() {
		err := write(io.MultiWriter(writer, hash, counter))
		_ = writer.CloseWithError(err) // always nil
		written <- err
	}()

	putErr := d.client.Put(ctx, key, reader, sizeHint)

	// Unblock write if Put has returned early.
	_ = reader.CloseWithError(cmp.Or(putErr, io.ErrClosedPipe)) // always nil
	writeErr := <-written

	// If write failed first, Put returns that error unchanged.
	if err := cmp.Or(putErr, writeErr); err != nil {
		return 0, "", err
	}
	return counter.total, hex.EncodeToString(hash.Sum(nil)), nil
}

type byteCounter struct {
	total int64
}

func (c *byteCounter) Write(p []byte) (int, error) {
	c.total += int64(len(p))
	return len(p), nil
}

// readBack downloads a new archive and checks all its files. If the archive is encrypted, recorder
// has the file key.
func (d *directory) readBack(ctx context.Context, backup *storedBackup, recorder *keyRecorder) error {
	download := d.download(ctx, backup)
	defer download.close()

	reader, err := download.raw()
	if err != nil {
		return err
	}
	if recorder != nil {
		reader, err = age.Decrypt(reader, age.NewInjectedFileKeyIdentity(recorder.fileKey))
		if err != nil {
			return err
		}
	}

	if _, err := archive.Check(ctx, reader); err != nil {
		return err
	}

	sum, err := download.sum()
	if err != nil {
		return err
	}
	if sum != backup.record.SHA256 {
		return errors.New("the stored data differs from what was written")
	}
	return nil
}
