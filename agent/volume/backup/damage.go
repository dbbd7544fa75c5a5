package backup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"strings"
)

// A damageError reports that an archive cannot be restored. Neither can any backup that is based on
// it.
type damageError struct {
	backup *stored
	reason string // a predicate, such as "is missing"
}

func (e *damageError) Error() string {
	if e.backup.base == "" {
		return "the full backup " + e.backup.id + " " + e.reason
	}
	return "backup " + e.backup.id + " " + e.reason
}

func asDamage(err error) *damageError {
	var damage *damageError
	errors.As(err, &damage)
	return damage
}

// checkSize compares the listed size of an archive with the size in its record, if the record is
// loaded.
func checkSize(s *stored) error {
	switch {
	case !s.has(archiveSuffix):
		return &damageError{s, "is missing"}
	case s.record != nil && s.size < s.record.Size:
		return &damageError{s, fmt.Sprintf("is truncated: it has %d of %d bytes", s.size, s.record.Size)}
	case s.record != nil && s.size > s.record.Size:
		return &damageError{s, fmt.Sprintf("has %d bytes instead of %d", s.size, s.record.Size)}
	}
	return nil
}

// checkMark returns the damage that an earlier check has recorded in the bucket.
func (k *bucket) checkMark(ctx context.Context, s *stored) error {
	if !s.has(damageSuffix) {
		return nil
	}
	reason, err := k.readSmall(ctx, s.key+damageSuffix)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return &damageError{s, fmt.Sprintf("%.300s", strings.ToValidUTF8(strings.TrimSpace(string(reason)), "?"))}
}

// mark records damage in the bucket, so that the information survives the loss of the cluster.
func (k *bucket) mark(ctx context.Context, damage *damageError) error {
	return k.writeSmall(ctx, damage.backup, damageSuffix, []byte(damage.reason+"\n"))
}

// checkSum downloads an archive and compares it with its checksum.
func (k *bucket) checkSum(ctx context.Context, s *stored) error {
	d := k.downloadOne(ctx, s)
	defer d.close()
	return d.checkSum()
}

// checkSum reads the rest of the archive and compares the hash of the whole archive with the stored
// checksum.
func (d *download) checkSum() error {
	got, err := d.sum()
	if err != nil {
		return err
	}
	line, err := d.from.readSmall(d.ctx, d.backup.key+sumSuffix)
	if err != nil {
		return err
	}
	if !strings.HasPrefix(string(line), got) {
		return &damageError{d.backup, "does not match its checksum"}
	}
	return nil
}
