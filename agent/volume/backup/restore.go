package backup

import (
	"context"
	"errors"
	"io"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/volume"
	"github.com/skein-dev/skein/runtime/volume/archive"
)

// Images stages the images of new mirrored volumes. volume.Store implements it.
type Images interface {
	FillImage(ctx context.Context, id string, size int64, fill volume.ImageFiller) (allocated int64, err error)
}

// Fill creates a volume from archives, or from a backup in a bucket.
func (b *Backups) Fill(
	ctx context.Context, start *skeinv1.FillVolumeStart, archives []io.Reader,
) (*skeinv1.FilledVolume, error) {
	var notices []string
	if start.GetTarget() != nil {
		dir, err := b.open(start.GetTarget())
		if err != nil {
			return nil, err
		}
		backup, download, err := dir.read(ctx, start.GetFrom())
		if err != nil {
			return nil, err
		}
		defer download.close()

		b.filling.Store(start.GetVolume(), download)
		defer b.filling.Delete(start.GetVolume())
		archives = download.readers()

		if backup.hasDamagedData() {
			notices = append(notices, "backup "+backup.id+" has data that was already damaged on the volume")
		}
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
	imageBytes, err := b.fillImage(ctx, start, func(dir string, room int64, pace func() error) error {
		archives = gated(archives, pace)
		return unpack(dir, room)
	})
	if errors.Is(err, volume.ErrNoImage) {
		err = b.cfg.Volumes.Fill(start.GetVolume(), func(dir string, room int64) error {
			if err := unpack(dir, room); err != nil || !start.GetStaged() {
				return err
			}
			return volume.MarkStaged(dir)
		})
	}
	if err != nil {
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
		Notices:      append(notices, result.Notices...),
		Unfrozen:     result.Unfrozen,
		ImageBytes:   imageBytes,
	}, nil
}

// fillImage returns volume.ErrNoImage if the files must go into a directory instead.
func (b *Backups) fillImage(ctx context.Context, start *skeinv1.FillVolumeStart, fill volume.ImageFiller) (allocated int64, err error) {
	if start.GetDeviceBytes() <= 0 || b.cfg.Images == nil {
		return 0, volume.ErrNoImage
	}

	allocated, err = b.cfg.Images.FillImage(ctx, start.GetVolume(), start.GetDeviceBytes(), fill)
	if errors.Is(err, volume.ErrNoImage) {
		b.log.Warn("restoring a mirrored volume into a directory", "volume", start.GetVolume(), "err", err)
	}
	return allocated, err
}

// A gatedReader calls wait before each read.
type gatedReader struct {
	r    io.Reader
	wait func() error
}

func gated(archives []io.Reader, wait func() error) (out []io.Reader) {
	for _, r := range archives {
		out = append(out, gatedReader{r, wait})
	}
	return out
}

func (g gatedReader) Read(b []byte) (int, error) {
	if err := g.wait(); err != nil {
		return 0, err
	}
	return g.r.Read(b)
}

// Downloaded returns the progress of a running Fill from a bucket, in bytes, or zeros.
func (b *Backups) Downloaded(id string) (done, total int64) {
	value, _ := b.filling.Load(id)
	if download, running := value.(source); running {
		return download.progress()
	}
	return 0, 0
}
