package backup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/skein-dev/skein/internal/backup/s3bucket"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A directory is the part of an S3 bucket that holds one claim's backups.
type directory struct {
	target *skeinv1.BackupTarget
	client *s3bucket.Bucket
}

func (b *Backups) open(target *skeinv1.BackupTarget) (*directory, error) {
	client, err := s3bucket.Open(s3bucket.Config{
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
	})
	if err != nil {
		return nil, err
	}
	return &directory{target: target, client: client}, nil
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

	byKey := map[string]*storedBackup{}
	for _, object := range objects {
		parsed, ok := d.parseKey(object.Key)
		if !ok {
			continue
		}

		archiveKey := strings.TrimSuffix(object.Key, parsed.suffix)
		backup := byKey[archiveKey]
		if backup == nil {
			backup = &storedBackup{
				key:       archiveKey,
				volume:    parsed.volume,
				id:        parsed.name.id,
				base:      parsed.name.base,
				encrypted: parsed.name.encrypted,
				modified:  object.Modified,
				files:     map[string]time.Time{},
			}
			byKey[archiveKey] = backup
		}

		backup.files[parsed.suffix] = object.Modified
		if parsed.suffix == archiveSuffix {
			backup.size = object.Size
			backup.modified = object.Modified
		}
	}

	byIDAndKey := func(a, b *storedBackup) int { return strings.Compare(a.id+a.key, b.id+b.key) }
	return slices.SortedFunc(maps.Values(byKey), byIDAndKey), nil
}

// An objectKey is the parsed key of an object that belongs to a backup.
type objectKey struct {
	volume string
	name   fileName // of the archive
	suffix string   // one of suffixes
}

// parseKey parses the key of any object that belongs to a backup. It returns false for other keys.
func (d *directory) parseKey(key string) (objectKey, bool) {
	rest, ok := strings.CutPrefix(key, d.target.GetPrefix())
	if !ok {
		return objectKey{}, false
	}
	volume, file, _ := strings.Cut(rest, "/")

	suffix := archiveSuffix
	if ext := path.Ext(file); slices.Contains(suffixes, ext) {
		suffix = ext
	}

	name, ok := parseName(strings.TrimSuffix(file, suffix))
	if !ok {
		return objectKey{}, false
	}
	return objectKey{volume: volume, name: name, suffix: suffix}, true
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

// read returns the archives that are needed to restore a backup. The caller must close them.
func (d *directory) read(ctx context.Context, id string) (downloads, error) {
	backup, list, err := d.lookUp(ctx, id)
	if err != nil {
		return nil, err
	}

	chain, err := chainOf(list, backup)
	if err != nil {
		return nil, err
	}
	return d.downloadChain(ctx, chain), nil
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

// remove deletes the objects of a backup. It deletes the checksum first, so that a partly deleted
// backup is not committed.
func (d *directory) remove(ctx context.Context, backup *storedBackup) error {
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
