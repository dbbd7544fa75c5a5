package imagegc

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skein-dev/skein/runtime/image"
)

func TestKeptImageOutlastsCollections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &fakeStore{images: []image.Image{{References: []string{"a"}, Digest: "a"}}}
		c := New(Config{
			ImageStore: s, Logger: slog.New(slog.DiscardHandler), Now: time.Now, Event: func(_, _, _ string) {},
			Collect: func(context.Context) error { return nil },
			InUse:   func(context.Context) (map[string]bool, error) { return map[string]bool{}, nil },
		})

		c.Keep("a", time.Minute)
		for _, want := range []int{1, 0} {
			time.Sleep(40 * time.Second)
			if err := c.collect(t.Context(), true); err != nil || len(s.images) != want {
				t.Fatalf("collect = %v and left %d images, want %d", err, len(s.images), want)
			}
		}
	})
}
