package mirror

import (
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/skein-dev/skein/internal/storage/mirrorstate"
)

// releasedVolume is a directory that release 0.7.0 has converted into a volume.
const releasedVolume = "../../../agent/agenttest/testdata/released/1640d22f/converted.tar.zst"

func TestReleasedChecksumsFindDamage(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	// Package archive/tar would read all holes of the image.
	if out, err := exec.CommandContext(t.Context(), "tar", "--zstd", "-xf", releasedVolume, "-C", dir).CombinedOutput(); err != nil {
		t.Fatalf("unpack the volume: %v\n%s", err, out)
	}

	const off = 8192
	file, err := os.OpenFile(filepath.Join(dir, ImageFile), os.O_WRONLY, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	if _, err := file.WriteAt([]byte("rot"), off); err != nil {
		t.Fatal(err)
	}

	meta, err := ReadMeta(Dir(dir))
	if err != nil {
		t.Fatal(err)
	}
	c := New(Config{
		Volume: "converted", Node: "h1", Disk: Dir(dir), Pool: NewPool(), Limiter: NewLimiter(), Logger: slog.New(slog.DiscardHandler),
		Policy:  func() mirrorstate.RoomPolicy { return mirrorstate.RoomPolicy{} },
		Now:     func() time.Duration { return 0 },
		Changed: func() {},
	}, meta.Record)
	img, err := c.openImage(func(err error) { t.Error(err) })
	if err != nil {
		t.Fatal(err)
	}
	defer img.close()

	var damaged []int64
	for _, region := range img.sums.Regions() {
		found, err := img.survey(region, img.size(), false)
		if err != nil {
			t.Fatal(err)
		}
		damaged = append(damaged, offsetsOf(found.damage(region))...)
	}
	if !slices.Equal(damaged, []int64{off}) {
		t.Errorf("got the damaged blocks %v, want only the one at offset %d", damaged, off)
	}
}
