package backup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/skein-dev/skein/agent/volume/mirror"
	"github.com/skein-dev/skein/internal/storage/atomicfile"
	"github.com/skein-dev/skein/internal/storage/damage"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/volume/archive"
	"github.com/skein-dev/skein/runtime/volume/mirror/changes"
)

// Mirrors provides snapshots of this node's mirrored volumes. mirror.Supervisor implements it.
type Mirrors interface {
	ReadGroup(ctx context.Context, ids []string, use func([]mirror.View) error) error
	Changes(ctx context.Context, volume string, a, b changes.Position) *changes.Set
	KnownDamage(volume string) damage.Report
}

// A volume has one cache for each set of packs. The file of a cache is named VOLUME.cache-NAME.
const (
	cacheInfix = ".cache-"
	maxCaches  = 5 // for each volume
)

// readMirrored calls use with a snapshot of the sources' devices, or returns mirror.ErrNoSnapshot. The
// results of use are valid only if readMirrored returns nil.
func (b *Backups) readMirrored(ctx context.Context, sources []*skeinv1.BackupSource, use func([]Snapshot) error) error {
	if selectsSnapshot(sources[0]) {
		return b.readExisting(ctx, sources, use)
	}
	if b.cfg.Mirrors == nil {
		return mirror.ErrNoSnapshot
	}

	return b.cfg.Mirrors.ReadGroup(ctx, volumeIDs(volumesOf(sources)), func(views []mirror.View) error { return use(snapshotsOf(views)) })
}

func snapshotsOf(views []mirror.View) (snapshots []Snapshot) {
	for _, view := range views {
		snapshots = append(snapshots, Snapshot{
			Dir: view.Dir, At: view.At, Bytes: view.Bytes, position: &view.Position, device: view.Device, pace: view.Pace,
			damage: view.Damage,
		})
	}
	return snapshots
}

// fallbackNotices returns the notices of a backup that readMirrored has refused with cause.
func fallbackNotices(cause error) []string {
	var failed *mirror.HoldError
	if !errors.As(cause, &failed) {
		return nil
	}
	return []string{failed.Error() + ", so the files were read in full, like those of a directory"}
}

// explainFallback adds the failure of a snapshot to the result of reading its volumes without one.
func explainFallback(cause, err error) error {
	var failed *mirror.HoldError
	if err == nil || !errors.As(cause, &failed) {
		return err
	}
	return fmt.Errorf("%s, and the backup without one failed: %w", failed.Error(), err)
}

// openCache returns the cache for a backup of a snapshot, which continues the volume's stored cache
// with a name. It returns nil unless the snapshot has a position.
func (b *Backups) openCache(ctx context.Context, volume, name string, snapshot Snapshot) *archive.Cache {
	if snapshot.position == nil {
		return nil
	}

	cache := archive.NewCache(*snapshot.position)
	previous, err := b.readCache(volume, name)
	if err == nil {
		cache.Continue(previous, b.cfg.Mirrors.Changes(ctx, volume, previous.Position(), cache.Position()))
	} else if !errors.Is(err, fs.ErrNotExist) {
		b.log.Warn("cannot read the cache of the previous backup", "volume", volume, "err", err)
	}
	return cache
}

func (b *Backups) cacheFile(volume, name string) string {
	return filepath.Join(b.cfg.Dir, volume+cacheInfix+name)
}

func (b *Backups) readCache(volume, name string) (*archive.Cache, error) {
	data, err := os.ReadFile(b.cacheFile(volume, name))
	if err != nil {
		return nil, err
	}
	return archive.ParseCache(data)
}

// saveCache stores a cache, which may be nil. Its snapshot must have been read without an error. A
// failure only makes the next backup read more.
func (b *Backups) saveCache(volume, name string, cache *archive.Cache) {
	if cache == nil {
		return
	}
	if err := b.writeCache(volume, name, cache); err != nil {
		b.log.Warn("cannot store the cache for the next backup", "volume", volume, "err", err)
	}
}

func (b *Backups) writeCache(volume, name string, cache *archive.Cache) error {
	b.cacheMu.Lock()
	defer b.cacheMu.Unlock()

	if err := os.MkdirAll(b.cfg.Dir, 0o700); err != nil {
		return err
	}
	// A power failure also ends the record of changes, without which the cache is not used.
	if err := atomicfile.Replace(b.cacheFile(volume, name), atomicfile.Unsynced, cache.Write); err != nil {
		return err
	}
	return b.removeOldCaches(volume)
}

// removeOldCaches keeps the maxCaches newest caches of a volume. The caller holds cacheMu.
func (b *Backups) removeOldCaches(volume string) error {
	entries, err := os.ReadDir(b.cfg.Dir)
	if err != nil {
		return err
	}

	var names []string
	written := map[string]time.Time{}
	for _, entry := range entries {
		if !strings.HasPrefix(entry.Name(), volume+cacheInfix) {
			continue
		}

		info, err := entry.Info()
		if err != nil {
			return err
		}
		names = append(names, entry.Name())
		written[entry.Name()] = info.ModTime()
	}

	slices.SortFunc(names, func(a, b string) int { return written[b].Compare(written[a]) })
	for _, name := range names[min(len(names), maxCaches):] {
		if err := os.Remove(filepath.Join(b.cfg.Dir, name)); err != nil {
			return err
		}
	}
	return nil
}
