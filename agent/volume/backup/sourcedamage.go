package backup

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strings"

	"github.com/skein-dev/skein/internal/storage/damage"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/volume/archive"
)

// This file handles data that was already damaged on its volume. A backup saves such data with the
// rest, and is marked. damage.go handles the damage of stored backups.

// knownDamage returns the damage of a volume that is read without a snapshot of its device.
func (b *Backups) knownDamage(volume string) damage.Report {
	if b.cfg.Mirrors == nil {
		return damage.Report{}
	}
	return b.cfg.Mirrors.KnownDamage(volume)
}

// savedDamage returns the damage that a backup has taken from a snapshot, after it has read all files.
// cache is that of the backup, or nil. savedDamage returns it without the damaged files, or returns nil
// if they cannot be removed from it.
func (s Snapshot) savedDamage(ctx context.Context, cache *archive.Cache) (damage.Report, *archive.Cache, error) {
	if s.damage == nil {
		return damage.Report{}, cache, nil
	}
	report, err := s.damage(ctx)
	if err != nil || cache == nil {
		return report, nil, err
	}

	reusable := !report.Unnamed
	var saved []damage.File
	for _, f := range report.Files {
		// The device is also read ahead, so a block may belong to a file that the backup has skipped.
		reused, err := cache.ForgetIfRead(s.Dir, f.Path)
		reusable = reusable && err == nil
		if !reused {
			saved = append(saved, f)
		}
	}
	report.Files = saved

	if !reusable {
		return report, nil, nil
	}
	return report, cache, nil
}

// addDamage adds the damage of one claim to the result of a backup.
func addDamage(saved *skeinv1.SavedVolume, claim string, report damage.Report) {
	if !report.AffectsData() {
		return
	}
	saved.Damaged = append(saved.Damaged, &skeinv1.DamagedClaim{Claim: claim, Report: report.Message()})
	saved.Notices = append(saved.Notices, damageNotice(claim, report))
}

// damageNotice names no file, because notices become Events. claim is NAMESPACE/NAME.
func damageNotice(claim string, report damage.Report) string {
	namespace, name, _ := strings.Cut(claim, "/")
	return fmt.Sprintf(`%s was saved with %s, which no other copy could repair; see "skein volume describe %s -n %s"`,
		name, report.Summary(), name, namespace)
}

// noteDamagedData reports the damage first, because the Events of a backup have only its first notices.
func (m *member) noteDamagedData(report damage.Report) {
	m.response.Notices = slices.Insert(m.response.Notices, 0, damageNotice(m.src.GetClaim(), report))
}

// markDamagedData stores the list of a new archive's damaged items, unless it is empty. The list is not
// encrypted, so it has only their hashes.
func (m *member) markDamagedData(ctx context.Context, report damage.Report) error {
	if !report.AffectsData() {
		return nil
	}

	m.noteDamagedData(report)

	var list []byte
	for _, item := range report.Items() {
		sum := sha256.Sum256([]byte(m.src.GetClaim() + "\x00" + item))
		list = fmt.Appendf(list, "%x\n", sum[:8])
	}
	return m.dir.writeSmall(ctx, m.backup, damagedDataSuffix, list)
}

// loadDamagedData sets the damagedItems of the backups in a listing.
func (d *directory) loadDamagedData(ctx context.Context, list []*storedBackup) error {
	for _, backup := range list {
		if backup.isPacked() {
			inventory, err := d.inventory(ctx, backup.volume)
			if err != nil {
				return err
			}
			backup.damagedItems = inventory.DamagedData(backup.packed)
			continue
		}
		if !backup.has(damagedDataSuffix) {
			continue
		}

		data, err := d.readSmall(ctx, backup, damagedDataSuffix)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		backup.damagedItems = strings.Fields(string(data))
	}
	return nil
}

// lastIntact returns, for each damaged item of a kept backup, the last earlier backup without that
// damage. Such a backup then counts as kept too. usable is newest first.
func lastIntact(usable []*storedBackup, isKept func(*storedBackup) bool) map[*storedBackup]bool {
	intact := map[*storedBackup]bool{}
	needed := map[string]bool{}
	for _, backup := range usable {
		for _, item := range slices.Collect(maps.Keys(needed)) {
			if slices.Contains(backup.damagedItems, item) {
				continue
			}
			intact[backup] = true
			if !backup.has(damageSuffix) { // otherwise it may not be restorable
				delete(needed, item)
			}
		}

		if isKept(backup) || intact[backup] {
			for _, item := range backup.damagedItems {
				needed[item] = true
			}
		}
	}
	return intact
}
