package imagegc

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/skein-dev/skein/runtime/image"
)

// fakeStore has room for ten images. Images with the digest "kept" must not be deleted.
type fakeStore struct {
	images []image.Image
	err    error
}

func (s *fakeStore) Held(context.Context) ([]image.Image, error) {
	return slices.Clone(s.images), s.err
}
func (s *fakeStore) Keeps(_ context.Context, digest string) bool { return digest == "kept" }
func (s *fakeStore) DiskUsed() (float64, error)                  { return float64(len(s.images)) / 10, nil }

func (s *fakeStore) Forget(_ context.Context, img image.Image) error {
	s.images = slices.DeleteFunc(s.images, func(i image.Image) bool { return i.Digest == img.Digest })
	return nil
}

func TestCollectorEvents(t *testing.T) {
	now := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	s := &fakeStore{}
	for _, name := range []string{"a", "b", "c", "d", "e", "f", "g", "h", "i", "j"} {
		s.images = append(s.images, image.Image{References: []string{name}, Digest: name, Used: now.Add(-time.Hour)})
	}
	var got []string
	c := New(Config{
		ImageStore: s, Logger: slog.New(slog.DiscardHandler), Now: func() time.Time { return now },
		Collect: func(context.Context) error { return nil },
		InUse:   func(context.Context) (map[string]bool, error) { return map[string]bool{"i": true}, nil },
		Event:   func(kind, reason, message string) { got = append(got, kind+" "+reason+": "+message) },
	})
	expect := func(when string, want ...string) {
		t.Helper()
		if err := c.collect(t.Context(), false); err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("%s (-want +got):\n%s", when, diff)
		}
		got = nil
	}
	expect("full disk", "Normal ImagesRemoved: removed 2 unused images to free disk space: a, b; disk usage went from 100% to 80%")
	expect("enough space")
	for i := range s.images {
		s.images[i].Digest = "kept"
	}
	s.images = append(s.images, s.images[0])
	failed := "Warning FreeDiskSpaceFailed: disk usage is above 80%, and there are no unused images to remove"
	expect("nothing to delete", failed)
	expect("still full")
	s.images = s.images[:5]
	expect("recovered")
	s.images = append(s.images, s.images...)
	expect("full again", failed)

	s.err = errors.New("bad disk")
	if err := c.collect(t.Context(), false); !errors.Is(err, s.err) {
		t.Errorf("collect = %v, want the store's error", err)
	}
}
