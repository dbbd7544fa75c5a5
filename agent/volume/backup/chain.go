package backup

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/skein-dev/skein/internal/atomicfile"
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
	if err != nil {
		if !errors.Is(err, fs.ErrNotExist) { // the index is missing if another node made the last full backup
			b.log.Warn("cannot read the index of the last full backup", "volume", volume, "err", err)
		}
		return nil
	}
	if age := b.now().Sub(timeOf(index.ID)); age < 0 || age >= fullEvery {
		return nil
	}
	full := findFull(m.list, volume, index.ID)
	if full == nil {
		if slices.ContainsFunc(m.list, func(s *stored) bool { return s.volume == volume && s.base == index.ID && s.committed() }) {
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
	outgrown := slices.ContainsFunc(m.list, func(s *stored) bool {
		return s.volume == volume && s.base == index.ID && s.committed() && s.size > full.size/2
	})
	if !usable || outgrown {
		return nil
	}
	return index
}

// checkBase reports whether a full backup is intact and encrypted with the target's current key.
func (k *bucket) checkBase(ctx context.Context, full *stored) (bool, error) {
	if err := k.loadRecord(ctx, full); err != nil {
		return false, err
	}
	if err := checkSize(full); err != nil {
		return false, err
	}
	if err := k.checkMark(ctx, full); err != nil {
		return false, err
	}
	// Older builds wrote no record, so the recipients of their backups are unknown.
	if full.record == nil || full.record.Key != keyLabel(k.target, full.id) {
		return false, nil
	}
	unchanged := false
	if full.size > rehashLimit {
		object, err := k.client.Stat(ctx, full.key)
		if err != nil {
			return false, err
		}
		unchanged = object.ETag != "" && object.ETag == full.record.ETag
	}
	if !unchanged {
		err := k.checkSum(ctx, full)
		if damage := asDamage(err); damage != nil {
			err = errors.Join(err, k.mark(ctx, damage))
		}
		if err != nil {
			return false, err
		}
	}
	if k.target.GetPassphrase() != "" {
		return k.canDecrypt(ctx, full)
	}
	return true, nil
}

// needsCommonFull reports whether a week has passed since all members of a group had a full backup
// with the same ID. If one member needs a backup, retention keeps the backups with that ID for all
// members. Unless the members sometimes start their chains together, overlapping chains would
// prevent each other from ever expiring.
func needsCommonFull(members []*member, now time.Time) bool {
	if len(members) == 1 {
		return false
	}
	for _, s := range members[0].list {
		lacks := func(m *member) bool { return findFull(m.list, m.src.GetVolume(), s.id) == nil }
		if now.Sub(timeOf(s.id)) < fullEvery && !slices.ContainsFunc(members, lacks) {
			return false
		}
	}
	return true
}

func (b *Backups) indexFile(volume string) string { return filepath.Join(b.cfg.Dir, volume+".index") }

func (b *Backups) readIndex(volume string) (*archive.Index, error) {
	f, err := os.Open(b.indexFile(volume))
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return archive.ReadIndex(f)
}

func (b *Backups) writeIndex(volume string, x *archive.Index) error {
	if err := os.MkdirAll(b.cfg.Dir, 0o700); err != nil {
		return err
	}
	return atomicfile.Replace(b.indexFile(volume), atomicfile.Synced, x.Write)
}

// Forget removes the indexes of volumes that are no longer on this node.
func (b *Backups) Forget(exists func(volume string) bool) error {
	list, err := os.ReadDir(b.cfg.Dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	errs := []error{err}
	for _, e := range list {
		if volume := e.Name()[:len(e.Name())-len(filepath.Ext(e.Name()))]; !exists(volume) {
			errs = append(errs, os.Remove(filepath.Join(b.cfg.Dir, e.Name())))
		}
	}
	return errors.Join(errs...)
}
