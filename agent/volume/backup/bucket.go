package backup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/skein-dev/skein/internal/backup/clusterbackup"
	"github.com/skein-dev/skein/internal/backup/s3bucket"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A directory is the part of an S3 bucket that holds one claim's backups.
type directory struct {
	target *skeinv1.BackupTarget
	config s3bucket.Config
	client *s3bucket.Bucket

	// inventories has a key for each volume that list has found packs of. See inventory for the values.
	inventories map[string]*clusterbackup.Inventory
	rewritten   map[string]bool // set by list; see rewrittenSets
}

func (b *Backups) open(target *skeinv1.BackupTarget) (*directory, error) {
	config := s3bucket.Config{
		Endpoint:     target.GetEndpoint(),
		Region:       target.GetRegion(),
		Bucket:       target.GetBucket(),
		AccessKey:    target.GetAccessKey(),
		SecretKey:    target.GetSecretKey(),
		SessionToken: target.GetSessionToken(),
		CABundle:     target.GetCaBundle(),

		AddressingStyle: target.GetAddressingStyle(),

		Transport: b.cfg.Transport,
		RetryFor:  b.cfg.RetryFor,
		Retrying: func(err error, wait time.Duration) {
			b.log.Warn("retrying a request to a backup bucket", "wait", wait, "err", err)
		},
	}
	client, err := s3bucket.Open(config)
	if err != nil {
		return nil, err
	}
	return &directory{target: target, config: config, client: client, inventories: map[string]*clusterbackup.Inventory{}}, nil
}

func (d *directory) String() string {
	return "s3://" + d.target.GetBucket() + "/" + strings.TrimSuffix(d.target.GetPrefix(), "/")
}

// list returns the backups of all volumes that the claim has had, sorted by ID. It includes
// backups that are not committed.
func (d *directory) list(ctx context.Context) ([]*storedBackup, error) {
	objects, err := d.client.List(ctx, d.target.GetPrefix())
	if err != nil {
		return nil, err
	}

	d.rewritten = rewrittenSets(objects)

	byKey := map[string]*storedBackup{}
	for _, object := range objects {
		parsed, suffix := d.parseKey(object.Key)
		if parsed == nil {
			d.noteStore(object.Key)
			continue
		}

		backup := byKey[parsed.key]
		if backup == nil {
			backup = parsed
			backup.modified = object.Modified
			byKey[parsed.key] = backup
		}

		backup.files[suffix] = object.Modified
		if suffix == archiveSuffix {
			backup.size = object.Size
			backup.modified = object.Modified
		}
	}

	byIDAndKey := func(a, b *storedBackup) int { return strings.Compare(a.id+a.key, b.id+b.key) }
	return slices.SortedFunc(maps.Values(byKey), byIDAndKey), nil
}

// noteStore records the store that a pack belongs to, which may have no backup.
func (d *directory) noteStore(key string) {
	volume, file, ok := d.splitKey(key)
	if _, known := d.inventories[volume]; ok && !known && isSharedFile(file) {
		d.inventories[volume] = nil
	}
}

// splitKey splits the key of an object into its volume and the rest. It returns false for other keys.
func (d *directory) splitKey(key string) (volume, rest string, ok bool) {
	rest, ok = strings.CutPrefix(key, d.target.GetPrefix())
	volume, rest, _ = strings.Cut(rest, "/")
	return volume, rest, ok && isVolumeID(volume)
}

// isVolumeID reports whether a name can be one element of a path.
func isVolumeID(name string) bool {
	return filepath.IsLocal(name) && filepath.Base(name) == name && name != "."
}

// parseKey returns the backup that an object belongs to, without any objects, and the object's suffix.
// It returns nil for other keys, and for packs.
func (d *directory) parseKey(key string) (backup *storedBackup, suffix string) {
	volume, file, ok := d.splitKey(key)
	if !ok {
		return nil, ""
	}

	if name, file, inDirectory := strings.Cut(file, "/"); inDirectory {
		if !clusterbackup.IsID(name) || !isID(name[:len(idLayout)]) {
			return nil, ""
		}
		suffix, ok = strings.CutPrefix(file, manifestFile)
		if !ok {
			suffix = "/" + file
		}
		return d.newPacked(volume, name), suffix
	}

	suffix = archiveSuffix
	if ext := path.Ext(file); slices.Contains(suffixes, ext) {
		suffix = ext
	}
	name, ok := parseName(strings.TrimSuffix(file, suffix))
	if !ok {
		return nil, ""
	}
	return d.newArchive(volume, name), suffix
}

// newArchive returns a backup of a chain without any objects.
func (d *directory) newArchive(volume string, name fileName) *storedBackup {
	return &storedBackup{
		key:       d.target.GetPrefix() + volume + "/" + name.String(),
		volume:    volume,
		id:        name.id,
		base:      name.base,
		encrypted: name.encrypted,
		files:     map[string]time.Time{},
	}
}

// lookUp lists the directory, and returns the committed backup with the given ID and the listing.
func (d *directory) lookUp(ctx context.Context, id string) (*storedBackup, []*storedBackup, error) {
	list, err := d.list(ctx)
	if err != nil {
		return nil, nil, err
	}

	backup := find(list, id)
	if backup == nil {
		return nil, nil, fmt.Errorf("backup %q not found in %s", id, d)
	}
	return backup, list, nil
}

// A source reads the archives that are needed to restore a backup.
type source interface {
	readers() []io.Reader
	progress() (done, total int64)
	close()
}

// read opens a backup. The caller must close the source.
func (d *directory) read(ctx context.Context, id string) (*storedBackup, source, error) {
	backup, list, err := d.lookUp(ctx, id)
	if err != nil {
		return nil, nil, err
	}

	if !backup.isPacked() {
		chain, err := chainOf(list, backup)
		return backup, d.downloadChain(ctx, chain), err
	}

	listed, err := d.findPacked(ctx, backup)
	if err != nil {
		return nil, nil, err
	}
	// A marked pack may have been repaired, and the restore detects whether it was.
	if err := backup.setListed(listed); err != nil && !listed.Marked {
		return nil, nil, err
	}
	download, err := d.downloadPacked(ctx, backup)
	return backup, download, err
}

// maxSmallFile limits the size of the files next to an archive.
const maxSmallFile = 64 << 10

// readSmall reads one of the files next to the archive of a backup.
func (d *directory) readSmall(ctx context.Context, backup *storedBackup, suffix string) ([]byte, error) {
	body, err := d.client.Get(ctx, backup.key+suffix)
	if err != nil {
		return nil, err
	}
	defer body.Close()

	return io.ReadAll(io.LimitReader(body, maxSmallFile))
}

// writeSmall writes one of the files next to the archive of a backup.
func (d *directory) writeSmall(ctx context.Context, backup *storedBackup, suffix string, data []byte) error {
	backup.files[suffix] = time.Time{} // the object may exist even if the request fails
	return d.client.Put(ctx, backup.key+suffix, bytes.NewReader(data), 0)
}

// inventory returns the inventory of a volume's store, as of the first call.
func (d *directory) inventory(ctx context.Context, volume string) (*clusterbackup.Inventory, error) {
	if inventory := d.inventories[volume]; inventory != nil {
		return inventory, nil
	}

	store, err := d.store(volume)
	if err != nil {
		return nil, err
	}
	inventory, err := clusterbackup.TakeInventory(ctx, store)
	if err != nil {
		return nil, err
	}
	d.inventories[volume] = inventory
	return inventory, nil
}

// remove deletes the objects of a backup, except for packs. A partly deleted backup is not committed.
func (d *directory) remove(ctx context.Context, backup *storedBackup) error {
	if backup.isPacked() {
		inventory, err := d.inventory(ctx, backup.volume)
		if err != nil {
			return err
		}
		return inventory.Remove(ctx, backup.packed)
	}

	for _, suffix := range suffixes {
		if !backup.has(suffix) {
			continue
		}
		if err := d.client.Remove(ctx, backup.key+suffix); err != nil {
			return err
		}
	}
	return nil
}

// isStoreError reports whether err comes from a failed S3 request. Such an error does not mean that
// a backup is damaged.
func isStoreError(err error) bool {
	var storeErr *s3bucket.Error
	return errors.As(err, &storeErr)
}
