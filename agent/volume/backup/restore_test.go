package backup

import (
	"context"
	"errors"
	"testing"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/volume"
)

type imagesFunc func(volume.ImageFiller) (int64, error)

func (f imagesFunc) FillImage(_ context.Context, _ string, _ int64, fill volume.ImageFiller) (int64, error) {
	return f(fill)
}

func TestFillPrefersAnImage(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		createErr, paceErr error
		image, directory   string // the content of the file in each
	}{
		"image":          {image: "one"},
		"no loop device": {createErr: volume.ErrNoImage, directory: "one"},
		"full disk":      {paceErr: volume.ErrNoSpace},
	} {
		t.Run(name, func(t *testing.T) {
			w := newFixture(t)
			stored, err := w.store(t.Context(), first, false)
			if err != nil {
				t.Fatal(err)
			}

			var done, total int64
			w.backups.cfg.Images = imagesFunc(func(fill volume.ImageFiller) (int64, error) {
				if tt.createErr != nil {
					return 0, tt.createErr
				}
				err := w.Fill("image", func(dir string, room int64) error {
					return fill(dir, room, func() error { return tt.paceErr })
				})
				done, total = w.backups.Downloaded("v2")
				return 1, err
			})

			start := &skeinv1.FillVolumeStart{Volume: "v2", Target: w.target, From: first, DeviceBytes: 1 << 30}
			out, err := w.backups.Fill(t.Context(), start, nil)
			inImage := out.GetImageBytes() > 0
			if !errors.Is(err, tt.paceErr) || inImage != (tt.image != "") {
				t.Fatalf("Fill = %v, %v", out, err)
			}
			if image, directory := w.read(t, "image/f"), w.read(t, "v2/f"); image != tt.image || directory != tt.directory {
				t.Errorf("the image has %q and the directory %q, want %q and %q", image, directory, tt.image, tt.directory)
			}

			size := stored.GetBackup().GetSize()
			complete := done == total && total >= size // the progress counts uncompressed bytes
			if complete != inImage {
				t.Errorf("the progress was %d of %d bytes; the backup has %d", done, total, size)
			}
		})
	}
}
