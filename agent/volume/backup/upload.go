package backup

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"path"
	"slices"
	"time"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/volume/archive"
)

// This file is the gate for backupsource.PacksFormat. While an upgrade can be rolled back, each backup
// is the plain archive that a file would get, under the name of a full backup of release 0.7.0.

// storeArchives uploads the archives of all members from one point in time, and then commits them.
func (b *Backups) storeArchives(ctx context.Context, members []*member, req *skeinv1.StoreVolumeRequest) error {
	err := b.snapshot(ctx, sourcesOf(members), func(ctx context.Context, snapshots []Snapshot) error {
		id := freeID(members, snapshots[0].At)
		for i, m := range members {
			if err := b.upload(ctx, m, id, snapshots[i]); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return err
	}

	for _, m := range members {
		m.backup.record.Due = dueOf(req)
		m.backup.record.Group = otherClaims(members, m)
		if err := m.dir.commit(ctx, m.backup); err != nil {
			return err
		}
	}
	return nil
}

// upload writes the archive of a member's snapshot to the bucket and reads it back. It sets m.backup.
func (b *Backups) upload(ctx context.Context, m *member, id string, snapshot Snapshot) error {
	name := fileName{id: id, encrypted: len(m.recipients) > 0}
	backup := m.dir.newArchive(m.src.GetVolume(), name)
	backup.files[archiveSuffix] = time.Time{}
	m.backup = backup // before the first request, so that discard finds it

	size, sum, err := m.dir.putStream(ctx, backup.key, snapshot.Bytes, func(w io.Writer) error {
		plain, flush, err := encrypt(w, m.recipients)
		if err != nil {
			return err
		}
		result, err := archive.Pack(ctx, plain, snapshot.Dir, b.metadata(m.src, id, snapshot))
		if err != nil {
			return err
		}
		m.response.Notices = slices.Concat(m.response.Notices, snapshot.notices, result.Notices)
		return flush()
	})
	if err != nil {
		return err
	}
	backup.size = size
	backup.record = &record{Moment: snapshot.At.UTC(), Unfrozen: snapshot.Unfrozen, Size: size, SHA256: sum, DataBytes: snapshot.Bytes}

	report, _, err := snapshot.savedDamage(ctx, nil)
	if err != nil {
		return err
	}
	if err := m.markDamagedData(ctx, report); err != nil {
		return err
	}

	if err := m.dir.readBack(ctx, backup); err != nil {
		return fmt.Errorf("read the backup back from %s: %w", m.dir, err)
	}
	return nil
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

// readBack downloads a new archive and compares it with its record.
func (d *directory) readBack(ctx context.Context, backup *storedBackup) error {
	download := d.download(ctx, backup)
	defer download.close()

	sum, err := download.sum()
	if err != nil {
		return err
	}
	if sum != backup.record.SHA256 {
		return errors.New("the stored data differs from what was written")
	}
	return nil
}

// commit writes the record of an archive, and then its checksum in the format of sha256sum.
func (d *directory) commit(ctx context.Context, backup *storedBackup) error {
	data, err := json.MarshalIndent(backup.record, "", "  ")
	if err != nil {
		return err
	}
	if err := d.writeSmall(ctx, backup, recordSuffix, append(data, '\n')); err != nil {
		return err
	}

	line := backup.record.SHA256 + "  " + path.Base(backup.key) + "\n"
	return d.writeSmall(ctx, backup, sumSuffix, []byte(line))
}
