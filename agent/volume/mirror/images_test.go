package mirror

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
)

func TestMirrorPullsImagesUntilItSucceeds(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newIdleSupervisor(t)
		var pulled []string
		s.cfg.PrepareImage = func(_ context.Context, reference, digest string) error {
			pulled = append(pulled, reference+"@"+digest)
			if len(pulled) < 3 {
				return errors.New("the registry is down")
			}
			return nil
		}
		members := []mirrorstate.Member{{Image: "a", Node: "n1"}, {Image: "b", Node: "n2"}}
		s.assigned = map[string]storage.NodeMirror{
			"here":      {Record: mirrorstate.Record{Primary: "a", Members: members}, Images: map[string]string{"web": "1"}},
			"elsewhere": {Record: mirrorstate.Record{Primary: "b", Members: members}, Images: map[string]string{"db": "2"}},
		}
		s.pull.Notify()
		runFor(t, time.Hour, s.pullImages)
		if want := []string{"db@2", "db@2", "db@2"}; !slices.Equal(pulled, want) {
			t.Errorf("pulled %v, want %v", pulled, want)
		}
	})
}
