package s3bucket

import (
	"context"
	"errors"
	"io/fs"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"
)

// Remove deletes an object with all its versions. A missing object is not an error.
//
// If Object Lock or the access key's permissions prevent deleting a version, Remove hides the
// object behind a delete marker, and Purge can free it later. If the store also refuses the delete
// marker because the object is locked, the error matches ErrLocked.
func (b *Bucket) Remove(ctx context.Context, key string) error {
	all, err := b.versions(ctx, key)
	if err != nil {
		return err
	}
	if versions := all[key]; len(versions) > 0 {
		if removed, err := b.removeVersions(ctx, versions); removed || err != nil {
			return err
		}
	}
	return b.removeVersion(ctx, key, "")
}

// maxRefusals limits the requests that one Purge spends on objects that are still locked.
const maxRefusals = 16

// Purge frees the versions of deleted objects under prefix for which expired returns true. It skips
// versions that are still locked, and does nothing in a bucket without versioning.
func (b *Bucket) Purge(ctx context.Context, prefix string, expired func(key string) bool) error {
	return b.PurgeWritten(ctx, prefix, func(key string, _ time.Time) bool { return expired(key) })
}

// PurgeWritten is like Purge, but also passes the time at which an object was last written.
func (b *Bucket) PurgeWritten(ctx context.Context, prefix string, expired func(key string, written time.Time) bool) error {
	all, err := b.versions(ctx, prefix)
	if err != nil {
		return err
	}
	// Oldest first, because locks expire in that order.
	keys := slices.SortedFunc(maps.Keys(all), func(x, y string) int {
		return all[x][len(all[x])-1].LastModified.Compare(all[y][len(all[y])-1].LastModified)
	})
	refusals := 0
	for _, key := range keys {
		deleted := slices.ContainsFunc(all[key], func(v minio.ObjectInfo) bool { return v.IsLatest && v.IsDeleteMarker })
		if !deleted || !expired(key, lastWritten(all[key])) {
			continue
		}
		removed, err := b.removeVersions(ctx, all[key])
		if err != nil {
			return err
		}
		if !removed {
			refusals++
			if refusals == maxRefusals {
				break
			}
		}
	}
	return nil
}

// lastWritten returns the time of the newest version with data, or zero if there are only delete markers.
func lastWritten(versions []minio.ObjectInfo) (last time.Time) {
	for _, v := range versions {
		if !v.IsDeleteMarker && v.LastModified.After(last) {
			last = v.LastModified
		}
	}
	return last
}

// versions returns the versions under prefix by key, newest first. It returns none if the store
// rejects the request, because many stores and access keys do not allow listing versions.
func (b *Bucket) versions(ctx context.Context, prefix string) (map[string][]minio.ObjectInfo, error) {
	all := map[string][]minio.ObjectInfo{}
	err := b.retry(ctx, "list versions in", prefix, func(ctx context.Context) error {
		clear(all)
		for v := range b.core.ListObjectsIter(ctx, b.name, minio.ListObjectsOptions{Prefix: prefix, Recursive: true, WithVersions: true}) {
			if v.Err != nil {
				return v.Err
			}
			if v.VersionID != "" && strings.HasPrefix(v.Key, prefix) {
				all[v.Key] = append(all[v.Key], v)
			}
		}
		return ctx.Err()
	})
	switch {
	case errors.Is(err, errGaveUp), ctx.Err() != nil:
		return nil, err
	case err != nil:
		clear(all)
	}
	return all, nil
}

// removeVersions deletes the versions of one object. It returns false if the store refuses to
// delete any of them. It deletes the current version last, so that no older version becomes
// visible.
func (b *Bucket) removeVersions(ctx context.Context, versions []minio.ObjectInfo) (removed bool, err error) {
	for _, latest := range []bool{false, true} {
		for _, v := range versions {
			if v.IsLatest != latest {
				continue
			}
			if err := b.removeVersion(ctx, v.Key, v.VersionID); refused(err) {
				return false, nil
			} else if err != nil {
				return false, err
			}
		}
	}
	return true, nil
}

func (b *Bucket) removeVersion(ctx context.Context, key, version string) error {
	err := b.retry(ctx, "delete", key, func(ctx context.Context) error {
		return b.core.RemoveObject(ctx, b.name, key, minio.RemoveObjectOptions{VersionID: version})
	})
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}
