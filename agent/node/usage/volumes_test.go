package usage

import (
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skein-dev/skein/runtime/volume"
	"github.com/skein-dev/skein/runtime/volume/volumetest"
)

type fakeVolumes = volumetest.Volumes

// walkCounter counts how often volumes are measured.
type walkCounter struct {
	*fakeVolumes
	walks    int
	walkTime time.Duration
}

func (c *walkCounter) Use(id string, deleted bool) (volume.Usage, error) {
	c.walks++
	time.Sleep(c.walkTime)
	return c.fakeVolumes.Use(id, deleted)
}

const gi = 1 << 30

func TestVolumeMeterRateLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &walkCounter{fakeVolumes: &fakeVolumes{}, walkTime: 50 * time.Millisecond} // the time to walk 10,000 files
		if _, err := s.Persistent(t.Context(), "p", "c", 0, volume.Persistent{ID: "v", New: true}, ""); err != nil {
			t.Fatal(err)
		}
		m := NewVolumeMeter(s, slog.New(slog.DiscardHandler))
		read := func(sizes map[string]int64) int64 {
			t.Helper()
			got, err := m.Read(t.Context(), sizes)
			if err != nil || len(got.GetVolumes()) != 1 {
				t.Fatalf("Read = %v, %v; want one volume", got, err)
			}
			return got.GetVolumes()[0].GetBytes()
		}
		size := map[string]int64{"v": 10 * gi}
		s.Write("v", gi)
		for range 24 * 60 {
			read(size)
			time.Sleep(time.Minute)
		}
		if s.walks > 24*60/4 {
			t.Errorf("an unchanged volume was measured %d times in a day, want at most 360", s.walks)
		}
		read(size)
		time.Sleep(time.Minute)
		s.Write("v", 8*gi) // 80% of its size
		if got := read(size); got != 8*gi {
			t.Errorf("usage of a volume that is filling up = %d bytes, want 8 GiB", got)
		}
		time.Sleep(10 * time.Second)
		s.Write("v", 8*gi+5)
		if got := read(nil); got != 8*gi+5 {
			t.Errorf("a user's request returned the stale usage of %d bytes", got)
		}
		walks := s.walks
		for range 100 {
			read(nil)
		}
		if s.walks != walks {
			t.Errorf("100 requests caused %d walks, want 0", s.walks-walks)
		}
	})
}

// halfRemoved has a volume in the trash that can no longer be measured.
type halfRemoved struct{ *fakeVolumes }

func (halfRemoved) Volumes() (map[string]bool, error) { return map[string]bool{"v": true}, nil }

func (halfRemoved) Use(string, bool) (volume.Usage, error) {
	return volume.Usage{}, errors.New("no such file or directory")
}

func TestPartlyRemovedVolumeIsListed(t *testing.T) {
	m := NewVolumeMeter(halfRemoved{&fakeVolumes{}}, slog.New(slog.DiscardHandler))
	got, err := m.Read(t.Context(), nil)
	if err != nil || len(got.GetVolumes()) != 1 || !got.GetVolumes()[0].GetDeleted() {
		t.Errorf("Read = %v, %v; want one deleted volume", got, err)
	}
}

// unmeasurable fails to measure any volume.
type unmeasurable struct {
	*fakeVolumes
	err error
}

func (u unmeasurable) Use(string, bool) (volume.Usage, error) { return volume.Usage{}, u.err }

func TestVolumeMeterDoesNotWarnDuringBoot(t *testing.T) {
	for cause, wantWarning := range map[error]bool{volume.ErrNotReady: false, errors.New("input/output error"): true} {
		s := unmeasurable{&fakeVolumes{}, cause}
		if _, err := s.Persistent(t.Context(), "p", "c", 0, volume.Persistent{ID: "v", New: true}, ""); err != nil {
			t.Fatal(err)
		}

		var log strings.Builder
		m := NewVolumeMeter(s, slog.New(slog.NewTextHandler(&log, nil)))
		if _, err := m.Read(t.Context(), nil); err != nil {
			t.Fatal(err)
		}
		if warned := log.Len() > 0; warned != wantWarning {
			t.Errorf("%v: got the log %q, want a warning: %t", cause, log.String(), wantWarning)
		}
	}
}
