package backup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"strings"
)

// A damageError reports that a backup cannot be restored. Neither can any backup that is based on
// it.
type damageError struct {
	backup *storedBackup
	reason string // a predicate, such as "is missing"
}

func (e *damageError) Error() string {
	if e.backup.isFull() && !e.backup.isPacked() {
		return "the full backup " + e.backup.id + " " + e.reason
	}
	return "backup " + e.backup.id + " " + e.reason
}

// asDamage returns the *damageError that err wraps, or nil.
func asDamage(err error) *damageError {
	var damage *damageError
	if errors.As(err, &damage) {
		return damage
	}
	return nil
}

// checkSize compares the listed size of an archive with the size in its record, if the record is
// loaded.
func checkSize(backup *storedBackup) error {
	if !backup.has(archiveSuffix) {
		return &damageError{backup: backup, reason: "is missing"}
	}
	if backup.record == nil || backup.size == backup.record.Size {
		return nil
	}

	reason := fmt.Sprintf("has %d bytes instead of %d", backup.size, backup.record.Size)
	if backup.size < backup.record.Size {
		reason = fmt.Sprintf("is truncated: it has %d of %d bytes", backup.size, backup.record.Size)
	}
	return &damageError{backup: backup, reason: reason}
}

// maxReason limits a reason that is read from the bucket, in characters.
const maxReason = 300

// checkMark returns the damage that an earlier check has recorded in the bucket.
func (d *directory) checkMark(ctx context.Context, backup *storedBackup) error {
	if !backup.has(damageSuffix) {
		return nil
	}

	data, err := d.readSmall(ctx, backup, damageSuffix)
	if errors.Is(err, fs.ErrNotExist) {
		return nil // the mark was removed after the listing
	}
	if err != nil {
		return err
	}

	reason := strings.TrimSpace(string(data))
	reason = strings.ToValidUTF8(reason, "?")
	reason = fmt.Sprintf("%.*s", maxReason, reason)
	return &damageError{backup: backup, reason: reason}
}

// These reasons are stored in buckets, so they must not change.
const (
	checksumMismatch = "does not match its checksum" // of an archive
	damagedPrefix    = "is damaged: "                // followed by a problem with a file or a pack
)

// needsNoKey reports whether the damage can be found or ruled out without a key.
func (e *damageError) needsNoKey() bool {
	return e.reason == checksumMismatch || strings.HasPrefix(e.reason, damagedPrefix)
}

// checkKeyedMark is like checkMark, but returns only damage that matching checksums do not rule out.
func (d *directory) checkKeyedMark(ctx context.Context, backup *storedBackup) error {
	err := d.checkMark(ctx, backup)
	if damage := asDamage(err); damage != nil && damage.needsNoKey() {
		return nil
	}
	return err
}

// mark records damage in the bucket, so that the information survives the loss of the cluster.
func (d *directory) mark(ctx context.Context, damage *damageError) error {
	if damage.needsNoKey() && asDamage(d.checkKeyedMark(ctx, damage.backup)) != nil {
		return nil //nolint:nilerr // repairing the checksum must not clear the other damage
	}
	return d.writeSmall(ctx, damage.backup, damageSuffix, []byte(damage.reason+"\n"))
}

// unmark removes the record of damage from the bucket, if there is one.
func (d *directory) unmark(ctx context.Context, backup *storedBackup) error {
	if !backup.has(damageSuffix) {
		return nil
	}
	return d.client.Remove(ctx, backup.key+damageSuffix)
}

// checkSum downloads an archive and compares it with its checksum.
func (d *directory) checkSum(ctx context.Context, backup *storedBackup) error {
	download := d.download(ctx, backup)
	defer download.close()

	return download.checkSum()
}

// checkSums calls checkSum for each archive of a chain, and stops at the first error.
func (d *directory) checkSums(ctx context.Context, chain []*storedBackup) error {
	for _, part := range chain {
		if err := d.checkSum(ctx, part); err != nil {
			return err
		}
	}
	return nil
}

// checkSum reads the rest of the archive and compares the hash of the whole archive with the stored
// checksum.
func (d *download) checkSum() error {
	got, err := d.sum()
	if err != nil {
		return err
	}

	line, err := d.dir.readSmall(d.ctx, d.backup, sumSuffix)
	if err != nil {
		return err
	}
	if !strings.HasPrefix(string(line), got) {
		return &damageError{backup: d.backup, reason: checksumMismatch}
	}
	return nil
}
