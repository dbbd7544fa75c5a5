package clusterbackup

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"io/fs"
	"time"
)

// A Verification records that a backup was decrypted and checked. Only the user has the key, and
// needs no cluster for that, so the record reaches the schedule through the store.
type Verification struct {
	Backup string    `json:"backup"`
	Time   time.Time `json:"time"`
}

func verificationPath(owner Owner) string {
	sum := sha256.Sum256([]byte(owner.Cluster + "\x00" + owner.Schedule))
	return stateDir + "/verified-" + packName(sum[:]) + ".json"
}

// RecordVerification makes a scheduled backup the last verified one of its schedule.
func RecordVerification(ctx context.Context, store Store, r *Record, now time.Time) error {
	data, err := json.Marshal(Verification{Backup: r.ID, Time: now.UTC().Truncate(time.Second)})
	if err != nil {
		return err
	}
	return store.Put(ctx, verificationPath(r.owner()), bytes.NewReader(data), int64(len(data)))
}

// LastVerification returns the zero value if the store has no valid record for owner.
func LastVerification(ctx context.Context, store Store, owner Owner) (Verification, error) {
	data, err := readMetadata(ctx, store, verificationPath(owner))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return Verification{}, err
	}

	var v Verification
	if valid := json.Unmarshal(data, &v) == nil && IsID(v.Backup); !valid {
		return Verification{}, nil
	}
	return v, nil
}
