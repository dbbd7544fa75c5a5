package backup

import (
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"time"
)

// A record describes a backup as it was stored. It is not encrypted. An archive has it in a file, and a
// backup in packs has it in the labels of its manifest.
type record struct {
	Moment    time.Time `json:"moment"`
	Due       string    `json:"due,omitempty"`      // the scheduled time, in the format of an ID
	Size      int64     `json:"size"`               // of an archive
	SHA256    string    `json:"sha256"`             // of an archive
	DataBytes int64     `json:"dataBytes"`          // total size of the volume's files
	Group     []string  `json:"group,omitempty"`    // the other claims that have a backup with this ID
	Unfrozen  bool      `json:"unfrozen,omitempty"` // as in Snapshot
	// Previous is the ID of the backup whose packs this one continues, or "" if it stored all data.
	Previous string `json:"-"`
}

// loadRecord sets the record of an archive. If the record is missing or invalid, backup.record stays nil. That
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
