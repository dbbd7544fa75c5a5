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
	DataBytes int64     `json:"dataBytes"`       // total size of the volume's files
	Key       string    `json:"key,omitempty"`   // see keyLabel
	Group     []string  `json:"group,omitempty"` // the other claims that have a backup with this ID
}

// loadRecord sets s.record. If the record is missing or unreadable, s.record stays nil. That is not
// an error, because the archive can be restored without a record.
func (k *bucket) loadRecord(ctx context.Context, s *stored) error {
	if s.record != nil || !s.has(recordSuffix) {
		return nil
	}
	data, err := k.readSmall(ctx, s.key+recordSuffix)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if r := new(record); json.Unmarshal(data, r) == nil && r.SHA256 != "" {
		s.record = r
	}
	return nil
}

func (k *bucket) writeRecord(ctx context.Context, s *stored) error {
	data, err := json.MarshalIndent(s.record, "", "  ")
	if err != nil {
		return err
	}
	return k.writeSmall(ctx, s, recordSuffix, append(data, '\n'))
}

// commit makes a backup valid by writing its checksum, in the format of sha256sum.
func (k *bucket) commit(ctx context.Context, s *stored) error {
	return k.writeSmall(ctx, s, sumSuffix, []byte(s.record.SHA256+"  "+path.Base(s.key)+"\n"))
}
