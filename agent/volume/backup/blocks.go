package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/skein-dev/skein/agent/volume/mirror"
	"github.com/skein-dev/skein/internal/backup/blocks"
	"github.com/skein-dev/skein/internal/backup/grouparchive"
	"github.com/skein-dev/skein/internal/storage/damage"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/volume/archive"
	"github.com/skein-dev/skein/runtime/volume/mirror/changes"
	"github.com/skein-dev/skein/runtime/volume/replication"
)

// ArchiveBlocks is like Archive, but reads the volumes without copying them, and writes the
// uncompressed file as blocks. The first source is the main one. The result has no checksum.
func (b *Backups) ArchiveBlocks(
	ctx context.Context, sources []*skeinv1.BackupSource, w blocks.Writer,
) (*skeinv1.SavedVolume, error) {
	group, err := b.storeGroup(ctx, sources, memberWriters(w, len(sources)))
	if err != nil {
		return nil, fmt.Errorf("save volume %s: %w", sources[0].GetVolume(), err)
	}
	return b.writeGroup(w, sources, group)
}

// writeGroup appends the archive of a stored group to w.
func (b *Backups) writeGroup(w blocks.Writer, sources []*skeinv1.BackupSource, group *storedGroup) (*skeinv1.SavedVolume, error) {
	members := make([]grouparchive.Member, len(sources))
	for i, src := range sources {
		members[i] = groupMember(src, group.At)
	}
	saved := newSavedVolume(group.Snapshot)

	writeMember := func(member grouparchive.Member, w blocks.Writer) error {
		i := slices.Index(members, member)
		isMain := i == 0
		about := b.metadata(sources[i], formatID(member.Moment), group.Snapshot)

		result, err := group.write(i, w, about)
		if err != nil {
			return fmt.Errorf("claim %s: %w", member.Claim, err)
		}

		addDamage(saved, member.Claim, group.damaged[i])
		addResult(saved, member, isMain, result)
		return nil
	}

	index := grouparchive.Index{Main: members[0], Others: members[1:]}
	return saved, grouparchive.WriteBlocks(w, index, writeMember)
}

// A storedGroup is a group of volumes whose blocks are stored, but have not been appended.
type storedGroup struct {
	Snapshot // without a directory

	damaged []damage.Report // of each member

	// write appends the archive of the member with index i.
	write func(i int, w blocks.Writer, about archive.About) (*archive.Result, error)
}

// storeGroup stores the blocks of sources[i] through writers[i]. All sources are from one point in time.
func (b *Backups) storeGroup(ctx context.Context, sources []*skeinv1.BackupSource, writers []blocks.Writer) (*storedGroup, error) {
	group, err := b.storeSnapshots(ctx, sources, writers, func(use func([]Snapshot) error) error { return b.readMirrored(ctx, sources, use) })
	if errors.Is(err, mirror.ErrNoSnapshot) {
		return b.storeLive(ctx, sources, writers, err)
	}
	return group, err
}

// storeSnapshots stores the blocks of the files that have changed since the previous backup. read passes
// the snapshots of the sources to its argument, as readMirrored does.
func (b *Backups) storeSnapshots(
	ctx context.Context, sources []*skeinv1.BackupSource, writers []blocks.Writer, read func(use func([]Snapshot) error) error,
) (*storedGroup, error) {
	group := &storedGroup{damaged: make([]damage.Report, len(sources))}
	stored := make([]*archive.Stored, len(sources))
	caches := make([]*archive.Cache, len(sources))

	err := read(func(snapshots []Snapshot) (err error) {
		group.At = snapshots[0].At
		for i, src := range sources {
			caches[i] = b.openCache(ctx, src.GetVolume(), writers[i].Scheme(), snapshots[i])
			files := archive.Source{Dir: snapshots[i].Dir, Device: snapshots[i].device, Pace: snapshots[i].pace}
			cache := cmp.Or(caches[i], archive.NewCache(changes.Position{})) // an existing snapshot is read in full
			stored[i], err = archive.StoreBlocks(ctx, writers[i], files, cache)
			if err != nil {
				return fmt.Errorf("claim %s: %w", src.GetClaim(), err)
			}

			group.damaged[i], caches[i], err = snapshots[i].savedDamage(ctx, caches[i])
			if err != nil {
				return fmt.Errorf("claim %s: %w", src.GetClaim(), err)
			}
		}
		return nil
	})
	if err != nil {
		return nil, err
	}

	// The backup may still fail, but the next one asks whether the blocks are stored.
	for i, src := range sources {
		b.saveCache(src.GetVolume(), writers[i].Scheme(), caches[i])
		b.log.Info("volume read from a snapshot", "volume", src.GetVolume(), "claim", src.GetClaim(), "bytes", stored[i].Read)
	}

	group.write = func(i int, w blocks.Writer, about archive.About) (*archive.Result, error) {
		return stored[i].Write(ctx, w, about)
	}
	return group, nil
}

// storeLive stores the blocks of all files while the Pods use them. cause is the error of
// readMirrored.
func (b *Backups) storeLive(ctx context.Context, sources []*skeinv1.BackupSource, writers []blocks.Writer, cause error) (*storedGroup, error) {
	builders := make([]*archive.Builder, len(sources))
	destinations := make([]replication.Destination, len(sources))
	for i, writer := range writers {
		builders[i] = archive.NewBuilder(ctx, writer)
		destinations[i] = builders[i]
	}

	capture, at, err := b.cfg.Volumes.Capture(ctx, volumesOf(sources), destinations)
	if err != nil {
		return nil, explainFallback(cause, err)
	}

	var damaged []damage.Report
	for _, src := range sources {
		damaged = append(damaged, b.knownDamage(src.GetVolume()))
	}

	write := func(i int, w blocks.Writer, about archive.About) (*archive.Result, error) {
		return builders[i].Write(w, about, capture.Files(i))
	}
	snapshot := Snapshot{At: at, Unfrozen: capture.Unfrozen(), notices: fallbackNotices(cause)}
	return &storedGroup{Snapshot: snapshot, damaged: damaged, write: write}, nil
}

// memberWriters returns the Writers for the members of a group, the main one first.
func memberWriters(w blocks.Writer, members int) []blocks.Writer {
	writers := make([]blocks.Writer, members)
	for i := range writers {
		isMain := i == 0
		writers[i] = grouparchive.MemberWriter(w, isMain)
	}
	return writers
}
