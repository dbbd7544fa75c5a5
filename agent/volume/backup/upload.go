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

	"github.com/skein-dev/skein/runtime/volume/archive"
)

// upload writes the archive of a snapshot to the bucket and reads it back. It sets m.backup and
// m.index.
func (m *member) upload(ctx context.Context, id string, moment Snapshot) error {
	s := &stored{name: name{id: id, sealed: len(m.recipients) > 0}, volume: m.src.GetVolume(), files: map[string]time.Time{}}
	if m.base != nil {
		s.base = m.base.ID
	}
	s.key = m.dir.target.GetPrefix() + s.volume + "/" + s.String()
	m.backup = s

	to := slices.Clone(m.recipients)
	var recorder *keyRecorder
	if s.sealed {
		recorder = &keyRecorder{Recipient: to[0]}
		to[0] = recorder
	}
	hash := sha256.New()
	count := &counter{}
	reader, writer := io.Pipe()
	written := make(chan error, 1)
	go func() {
		err := m.writeArchive(ctx, io.MultiWriter(writer, hash, count), to, moment)
		_ = writer.CloseWithError(err) // always nil
		written <- err
	}()
	err := m.dir.client.Put(ctx, s.key, reader, moment.Bytes)
	_ = reader.CloseWithError(cmp.Or(err, io.ErrClosedPipe)) // always nil
	if err = cmp.Or(err, <-written); err != nil {            // Put returns the writer's error unchanged
		return err
	}
	s.files[archiveSuffix] = time.Time{}
	s.size = count.n
	s.record = &record{
		Moment: moment.At.UTC(), Size: s.size, SHA256: hex.EncodeToString(hash.Sum(nil)), DataBytes: moment.Bytes, Key: keyLabel(m.dir.target, id),
	}
	if s.size > rehashLimit && s.base == "" {
		object, err := m.dir.client.Stat(ctx, s.key)
		if err != nil {
			return err
		}
		s.record.ETag = object.ETag
	}
	if err := m.dir.readBack(ctx, s, recorder); err != nil {
		return fmt.Errorf("read the backup back from %s: %w", m.dir, err)
	}
	return nil
}

func (m *member) writeArchive(ctx context.Context, w io.Writer, to []age.Recipient, moment Snapshot) error {
	w, end, err := encrypt(w, to)
	if err != nil {
		return err
	}
	res, index, err := archive.Write(ctx, w, moment.Dir, m.owner.metadata(m.src, m.backup.id, moment.At), m.base)
	if err != nil {
		return err
	}
	m.index = index
	m.response.Notices = append(m.response.Notices, res.Notices...)
	return end()
}

type counter struct{ n int64 }

func (c *counter) Write(b []byte) (int, error) {
	c.n += int64(len(b))
	return len(b), nil
}

// readBack downloads a new archive and checks all its files. If the archive is encrypted, recorder
// has the file key.
func (k *bucket) readBack(ctx context.Context, s *stored, recorder *keyRecorder) error {
	d := k.downloadOne(ctx, s)
	defer d.close()
	r, err := d.raw()
	if err == nil && recorder != nil {
		r, err = age.Decrypt(r, age.NewInjectedFileKeyIdentity(recorder.key))
	}
	if err != nil {
		return err
	}
	if _, err := archive.Check(ctx, r); err != nil {
		return err
	}
	sum, err := d.sum()
	if err == nil && sum != s.record.SHA256 {
		return errors.New("the stored data differs from what was written")
	}
	return err
}
