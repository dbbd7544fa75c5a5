package backup

import (
	"context"
	"errors"
	"io/fs"
	"slices"
	"time"

	"github.com/skein-dev/skein/runtime/volume/archive"
)

const (
	// fullEvery is how long incremental backups are based on the same full backup.
	fullEvery = 7 * 24 * time.Hour
	// rehashLimit is the size up to which a full backup is downloaded and hashed before every
	// incremental backup. For a larger full backup, that would cost more than the incremental
	// backup saves. A larger one is therefore hashed only during verification or if its ETag has
	// changed.
	rehashLimit = 64 << 20
)

// chooseBase returns the index of the full backup that the next backup of m can be based on, or nil
// if the next backup must be a full one.
func (b *Backups) chooseBase(ctx context.Context, m *member) *archive.Index {
	volume := m.src.GetVolume()
	index, err := b.readIndex(volume)
	if errors.Is(err, fs.ErrNotExist) {
		return nil // another node made the last full backup, or there is none
	}
	if err != nil {
		b.log.Warn("cannot read the index of the last full backup", "volume", volume, "err", err)
		return nil
	}

	age := b.cfg.Now().Sub(timeOf(index.ID))
	if age < 0 || age >= fullEvery {
		return nil
	}

	incrementals := incrementalsOf(m.existing, volume, index.ID)
	full := findFull(m.existing, volume, index.ID)
	if full == nil {
		if len(incrementals) > 0 {
			m.response.Damage = "the full backup " + index.ID + " is missing"
		}
		return nil
	}

	usable, err := m.dir.checkBase(ctx, full)
	if damage := asDamage(err); damage != nil {
		m.response.Damage = damage.Error()
	} else if err != nil {
		m.notice("this is a full backup, because the previous full backup could not be checked: " + err.Error())
	}

	// Each incremental backup has all changes since the full one. Once one is more than half as
	// large, further ones save too little.
	outgrown := slices.ContainsFunc(incrementals, func(backup *storedBackup) bool {
		return backup.size > full.size/2
	})
	if !usable || outgrown {
		return nil
	}
	return index
}

// incrementalsOf returns a volume's committed backups that are based on the given full backup.
func incrementalsOf(list []*storedBackup, volume, base string) []*storedBackup {
	var incrementals []*storedBackup
	for _, backup := range list {
		if backup.volume == volume && backup.base == base && backup.committed() {
			incrementals = append(incrementals, backup)
		}
	}
	return incrementals
}

// checkBase reports whether a full backup is intact and encrypted with the target's current key.
func (d *directory) checkBase(ctx context.Context, full *storedBackup) (bool, error) {
	if err := d.checkRecord(ctx, full); err != nil {
		return false, err
	}

	// Older builds wrote no record, so the recipients of their backups are unknown.
	if full.record == nil || full.record.Key != keyLabel(d.target, full.id) {
		return false, nil
	}

	if err := d.checkUnchanged(ctx, full); err != nil {
		return false, err
	}

	if d.target.GetPassphrase() != "" {
		return d.canDecrypt(ctx, full)
	}
	return true, nil
}

// checkUnchanged checks that a full backup with a record still has the content that was uploaded,
// and marks it as damaged otherwise. Above rehashLimit, an unchanged ETag is sufficient.
func (d *directory) checkUnchanged(ctx context.Context, full *storedBackup) error {
	if full.size > rehashLimit {
		object, err := d.client.Stat(ctx, full.key)
		if err != nil {
			return err
		}
		if object.ETag != "" && object.ETag == full.record.ETag {
			return nil
		}
	}

	err := d.checkSum(ctx, full)
	if damage := asDamage(err); damage != nil {
		markErr := d.mark(ctx, damage)
		return errors.Join(err, markErr)
	}
	return err
}

// needsCommonFull reports whether a week has passed since all members of a group had a full backup
// with the same ID. If one member needs a backup, retention keeps the backups with that ID for all
// members. Unless the members sometimes start their chains together, overlapping chains would
// prevent each other from ever expiring.
func needsCommonFull(members []*member, now time.Time) bool {
	if len(members) == 1 {
		return false
	}

	for _, backup := range members[0].existing {
		recent := now.Sub(timeOf(backup.id)) < fullEvery
		if recent && allHaveFull(members, backup.id) {
			return false
		}
	}
	return true
}

func allHaveFull(members []*member, id string) bool {
	for _, m := range members {
		if findFull(m.existing, m.src.GetVolume(), id) == nil {
			return false
		}
	}
	return true
}
