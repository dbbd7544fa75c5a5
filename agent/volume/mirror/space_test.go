package mirror

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	"github.com/skein-dev/skein/runtime/volume/mirror"
)

func TestRetiredCopyReservesNothing(t *testing.T) {
	t.Parallel()
	const size = 16 << 20
	s := newIdleSupervisor(t)
	s.cfg.DiskSpace = func() (int64, int64, error) { return 100, 40, nil }
	if disk := s.measureDisk(); disk.GetSizeBytes() != 100 || disk.GetFreeBytes() != 40 {
		t.Errorf("a node without copies reports %v, want its disk", disk)
	}

	if err := os.Mkdir(s.cfg.Images, 0o700); err != nil {
		t.Fatal(err)
	}
	image, err := mirror.Dir(s.copyDir("v")).Open(mirror.ImageFile)
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(image.Reserve(size), image.Close()); err != nil {
		t.Fatal(err)
	}
	if got := s.measureDisk().GetImageBytes()["v"]; got < size {
		t.Errorf("the image is reported with %d bytes, want %d", got, size)
	}

	if err := s.discard("v", mirror.Meta{Image: "a", Record: mirrorstate.Record{Primary: "a"}}, false); err != nil {
		t.Fatal(err)
	}
	retired, _ := filepath.Glob(filepath.Join(s.cfg.Images, ".retired-*"))
	if len(retired) != 1 {
		t.Fatalf("the retired copies are %v, want one", retired)
	}
	if got, err := mirror.Dir(retired[0]).Allocated(); err != nil || got > size/2 || len(s.measureDisk().GetImageBytes()) > 0 {
		t.Errorf("the retired copy occupies %d bytes (%v), and the report is %v; want neither", got, err, s.measureDisk())
	}
}
