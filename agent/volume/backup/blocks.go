package backup

import (
	"context"
	"fmt"
	"slices"

	"github.com/skein-dev/skein/internal/blocks"
	"github.com/skein-dev/skein/internal/grouparchive"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/volume/archive"
	"github.com/skein-dev/skein/runtime/volume/replication"
)

// ArchiveBlocks is like Archive, but reads the volumes without copying them, and writes the
// uncompressed file as blocks. The first source is the main one. The result has no checksum.
func (b *Backups) ArchiveBlocks(
	ctx context.Context, sources []*skeinv1.BackupSource, w blocks.Writer,
) (*skeinv1.SavedVolume, error) {
	builders := make([]*archive.Builder, len(sources))
	destinations := make([]replication.Destination, len(sources))
	for i := range sources {
		isMain := i == 0
		builders[i] = archive.NewBuilder(ctx, grouparchive.MemberWriter(w, isMain))
		destinations[i] = builders[i]
	}

	capture, at, err := b.cfg.Volumes.Capture(ctx, volumesOf(sources), destinations)
	if err != nil {
		return nil, fmt.Errorf("save volume %s: %w", sources[0].GetVolume(), err)
	}

	members := make([]grouparchive.Member, len(sources))
	for i, src := range sources {
		members[i] = groupMember(src, at)
	}
	saved := &skeinv1.SavedVolume{MomentUnixMs: at.UnixMilli()}

	writeMember := func(member grouparchive.Member, w blocks.Writer) error {
		i := slices.Index(members, member)
		isMain := i == 0
		about := b.metadata(sources[i], formatID(member.Moment), member.Moment)

		result, err := builders[i].Write(w, about, capture.Files(i))
		if err != nil {
			return fmt.Errorf("claim %s: %w", member.Claim, err)
		}

		addResult(saved, member, isMain, result)
		return nil
	}

	index := grouparchive.Index{Main: members[0], Others: members[1:]}
	err = grouparchive.WriteBlocks(w, index, writeMember)
	return saved, err
}
