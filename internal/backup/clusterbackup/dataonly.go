package clusterbackup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"time"
)

// This file serves the backups of one claim. The claims of a consistency group have separate stores,
// but expire together, so their caller decides on retention.

// Set returns the name of the backup's set of packs.
func (w *Writer) Set() string { return w.packs.set.name }

// SetLabel adds an entry to Record.Labels.
func (w *Writer) SetLabel(key, value string) {
	record := &w.files.record
	if record.Labels == nil {
		record.Labels = map[string]string{}
	}
	record.Labels[key] = value
}

// AddFile stores an unencrypted file in the backup's directory.
func (w *Writer) AddFile(name string, data []byte) error {
	return w.files.add(w.ctx, name, bytes.NewReader(data), int64(len(data)))
}

// ReadFile returns a file that AddFile has stored, or nil if the record does not list it.
func ReadFile(ctx context.Context, store Store, r *Record, name string) ([]byte, error) {
	f, ok := r.file(name)
	if !ok {
		return nil, nil
	}
	if f.Size > maxMetadata {
		return nil, damaged(r.ID, "%s has no valid entry for %s", recordFile, name)
	}

	var data bytes.Buffer
	if err := copyFile(ctx, &data, store, r.ID, f); err != nil {
		return nil, err
	}
	return data.Bytes(), nil
}

// Find is like List for one backup. A backup that does not exist is reported as unfinished.
func Find(ctx context.Context, store Store, id string) (*Listed, error) {
	l, err := scan(ctx, store)
	if err != nil {
		return nil, err
	}

	b := l.backups[id]
	if b == nil {
		b = &Listed{ID: id}
	}
	if err := b.load(ctx, store); err != nil {
		return nil, err
	}
	return b, l.checkPacks(ctx, store, b)
}

// An Inventory has the backups of a store at one time. It reads each backup only once in the store's
// lifetime; see catalog.
type Inventory struct {
	store   Store
	listing *listing
	catalog *catalog
}

// TakeInventory lists a store.
func TakeInventory(ctx context.Context, store Store) (*Inventory, error) {
	l, err := scan(ctx, store)
	if err != nil {
		return nil, err
	}

	c := loadCatalog(ctx, store, l)
	if err := c.read(ctx, store, l, c.unread(l)); err != nil {
		return nil, err
	}
	return &Inventory{store: store, listing: l, catalog: c}, nil
}

// DamagedData returns the Record.DamagedData of a backup.
func (v *Inventory) DamagedData(id string) []string {
	if s := v.catalog.backups[id]; s != nil {
		return s.DamagedData
	}
	return nil
}

// Remove deletes a backup, but not its packs.
func (v *Inventory) Remove(ctx context.Context, id string) error {
	b := v.listing.backups[id]
	if b == nil {
		return nil
	}
	if err := b.remove(ctx, v.store); err != nil {
		return fmt.Errorf("remove backup %s: %w", id, err)
	}
	return nil
}

// Collect deletes the packs that no backup needs, unless a backup is being written. now is by the
// store's clock. The Inventory must not be used afterwards.
func (v *Inventory) Collect(ctx context.Context, now time.Time) error {
	_, err := collect(ctx, v.store, v.listing, v.catalog, now)
	if errors.Is(err, ErrRunning) {
		err = nil
	}

	for id, b := range v.listing.backups {
		if b.removed {
			delete(v.catalog.backups, id)
			v.catalog.changed = true
		}
	}
	return errors.Join(err, v.saveCatalog(ctx))
}

// saveCatalog leaves no file in a store whose last backup was removed.
func (v *Inventory) saveCatalog(ctx context.Context) error {
	if len(v.catalog.backups) > 0 {
		return v.catalog.save(ctx, v.store, v.listing)
	}
	return forEach(ctx, v.listing.catalogs, func(ctx context.Context, e Entry) error {
		return v.store.Remove(ctx, e.Name)
	})
}
