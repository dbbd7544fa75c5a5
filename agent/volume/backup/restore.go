package backup

import (
	"context"
	"io"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/volume/archive"
)

// Fill creates a volume from archives, or from a backup in a bucket.
func (b *Backups) Fill(
	ctx context.Context, start *skeinv1.FillVolumeStart, archives []io.Reader,
) (*skeinv1.FilledVolume, error) {
	if start.GetTarget() != nil {
		dir, err := b.open(start.GetTarget())
		if err != nil {
			return nil, err
		}
		downloads, err := dir.read(ctx, start.GetFrom())
		if err != nil {
			return nil, err
		}
		defer downloads.close()

		archives = downloads.readers()
	}

	var result *archive.Result
	unpack := func(dir string, room int64) error {
		if limit := start.GetMaxBytes(); limit > 0 {
			room = min(room, limit)
		}
		if start.GetPaced() {
			archives = paced(archives, func() error { return syncFileSystem(dir) })
		}

		var err error
		result, err = archive.Unpack(ctx, dir, room, archives...)
		return err
	}
	if err := b.cfg.Volumes.Fill(start.GetVolume(), unpack); err != nil {
		return nil, err
	}

	b.log.Info("volume restored",
		"volume", start.GetVolume(), "claim", result.Claim, "of", result.Moment, "files", result.Files)
	return &skeinv1.FilledVolume{
		MomentUnixMs: result.Moment.UnixMilli(),
		Files:        result.Files,
		Bytes:        result.Bytes,
		Claim:        result.Claim,
		Size:         result.Size,
		StorageClass: result.Class,
		Manifest:     result.Manifest,
		Notices:      result.Notices,
		Unfrozen:     result.Unfrozen,
	}, nil
}
