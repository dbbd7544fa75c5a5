package backup

import (
	"context"
	"io"
	"path"
	"strings"
	"time"

	"github.com/skein-dev/skein/internal/backup/clusterbackup"
	"github.com/skein-dev/skein/internal/backup/s3bucket"
)

// rewrittenSets returns the directories of the sets with a pack that is newer than its index. A backup
// writes the index last, so such a pack was overwritten or copied.
func rewrittenSets(objects []s3bucket.Object) map[string]bool {
	indexed := map[string]time.Time{}
	for _, object := range objects {
		if pack, ok := strings.CutSuffix(object.Key, ".index"); ok {
			indexed[pack+encryptedExt] = object.Modified
		}
	}

	sets := map[string]bool{}
	for _, object := range objects {
		if at, ok := indexed[object.Key]; ok && object.Modified.After(at) {
			sets[path.Dir(object.Key)] = true
		}
	}
	return sets
}

// isSuspect reports whether the sizes of a backup's objects are no evidence that it is intact. Its
// record must have been loaded.
func (d *directory) isSuspect(backup *storedBackup) bool {
	if !backup.isPacked() {
		return backup.record == nil || backup.modified.After(backup.files[sumSuffix])
	}
	if backup.manifest == nil {
		return false
	}

	for _, file := range backup.manifest.Files {
		if backup.files["/"+file.Name].After(backup.modified) {
			return true
		}
	}
	return d.rewritten[d.target.GetPrefix()+backup.volume+"/packs/"+backup.manifest.Packs.Set]
}

// hashSize returns the bytes that hash downloads.
func (s *storedBackup) hashSize() int64 {
	if s.isPacked() {
		return s.manifest.Size()
	}
	return s.size
}

// hash compares a backup with its checksums. It writes nothing to the bucket.
func (d *directory) hash(ctx context.Context, backup *storedBackup) error {
	if !backup.isPacked() {
		return d.checkSum(ctx, backup)
	}

	store, err := d.store(backup.volume)
	if err != nil {
		return err
	}
	return backup.explain(clusterbackup.Check(ctx, unmarkedStore{store}, backup.manifest))
}

// An unmarkedStore discards the marks of clusterbackup.Check.
type unmarkedStore struct{ clusterbackup.Store }

func (unmarkedStore) Put(context.Context, string, io.Reader, int64) error { return nil }

func (unmarkedStore) Remove(context.Context, string) error { return nil }
