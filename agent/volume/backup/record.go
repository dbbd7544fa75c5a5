package backup

import (
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"path"
	"time"
)

// A record describes an archive as it was stored. The record is kept next to the archive and is not
// encrypted.
type record struct {
	Moment    time.Time `json:"moment"`
	Due       string    `json:"due,omitempty"` // the scheduled time, in the format of an ID
	Size      int64     `json:"size"`
	SHA256    string    `json:"sha256"`
	ETag      string    `json:"etag,omitempty"`
	DataBytes int64     `json:"dataBytes"`          // total size of the volume's files
	Key       string    `json:"key,omitempty"`      // see keyLabel
	Group     []string  `json:"group,omitempty"`    // the other claims that have a backup with this ID
	Unfrozen  bool      `json:"unfrozen,omitempty"` // as in Snapshot
}

// loadRecord sets backup.record. If the record is missing or invalid, backup.record stays nil. That
// is not an error, because the archive can be restored without a record.
func (d *directory) loadRecord(ctx context.Context, backup *storedBackup) error {
	if backup.record != nil || !backup.has(recordSuffix) {
		return nil
	}

	data, err := d.readSmall(ctx, backup, recordSuffix)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}

	backup.record = parseRecord(data)
	return nil
}

// parseRecord returns nil if data is not a valid record.
func parseRecord(data []byte) *record {
	var parsed record
	if err := json.Unmarshal(data, &parsed); err != nil || parsed.SHA256 == "" {
		return nil
	}
	return &parsed
}

func (d *directory) writeRecord(ctx context.Context, backup *storedBackup) error {
	data, err := json.MarshalIndent(backup.record, "", "  ")
	if err != nil {
		return err
	}
	return d.writeSmall(ctx, backup, recordSuffix, append(data, '\n'))
}

// commit makes a backup valid by writing its checksum, in the format of sha256sum.
func (d *directory) commit(ctx context.Context, backup *storedBackup) error {
	line := backup.record.SHA256 + "  " + path.Base(backup.key) + "\n"
	return d.writeSmall(ctx, backup, sumSuffix, []byte(line))
}
