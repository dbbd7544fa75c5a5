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
func (b *Backups) ArchiveBlocks(ctx context.Context, sources []*skeinv1.BackupSource, w blocks.Writer) (*skeinv1.SavedVolume, error) {
	builders := make([]*archive.Builder, len(sources))
	dst := make([]replication.Destination, len(sources))
	for i := range sources {
		builders[i] = archive.NewBuilder(ctx, grouparchive.MemberWriter(w, i == 0))
		dst[i] = builders[i]
	}
	capture, at, err := b.cfg.Volumes.Capture(ctx, members(sources...), dst)
	if err != nil {
		return nil, fmt.Errorf("save volume %s: %w", sources[0].GetVolume(), err)
	}
	list := make([]grouparchive.Member, len(sources))
	for i, src := range sources {
		list[i] = groupMember(src, at)
	}
	out := &skeinv1.SavedVolume{MomentUnixMs: at.UnixMilli()}
	err = grouparchive.WriteBlocks(w, grouparchive.Index{Main: list[0], Others: list[1:]}, func(m grouparchive.Member, w blocks.Writer) error {
		i := slices.Index(list, m)
		res, err := builders[i].Write(w, b.metadata(sources[i], formatID(m.Moment), m.Moment), capture.Files(i))
		if err != nil {
			return fmt.Errorf("claim %s: %w", m.Claim, err)
		}
		addResult(out, m, i == 0, res)
		return nil
	})
	return out, err
}
