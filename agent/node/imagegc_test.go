package node

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/node/imagegc"
	"github.com/skein-dev/skein/agent/node/imagepull"
	"github.com/skein-dev/skein/runtime/container/containertest"
	"github.com/skein-dev/skein/runtime/image"
)

func TestPullWithoutSpaceTriggersImageGC(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, containertest.RunForever)
		w.pullErrs["big"] = &imagepull.Error{Reason: "ErrImagePull", Err: &image.SpaceError{Need: 1 << 30}}
		s := &fakeImageDisk{}
		s.add("one", w.now().Add(-2*time.Hour))
		s.add("two", w.now().Add(-time.Hour))
		defer w.runNode(w.newNode(func(cfg *Config) { cfg.Holdings = s }))()
		w.putObject(newPod("a", func(p *corev1.Pod) { p.Spec.Containers[0].Image = "big" }))
		advance(500 * time.Millisecond)
		if !slices.Equal(s.deletedImages(), []string{"one"}) {
			t.Errorf("deleted images = %v, want the least recently used", s.deletedImages())
		}
	})
}

// fakeImageDisk is an image store whose disk is full when it holds ten images.
type fakeImageDisk struct {
	mu      sync.Mutex
	images  []image.Image
	lag     int // DiskUsed calls until a deletion shows up
	lagLeft int
	deleted []string
}

func (s *fakeImageDisk) add(name string, at time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.images = append(s.images, image.Image{References: []string{name}, Digest: "sha256:" + name, Used: at})
}

func (s *fakeImageDisk) Held(context.Context) ([]image.Image, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.images), nil
}

func (s *fakeImageDisk) Forget(_ context.Context, img image.Image) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.images = slices.DeleteFunc(s.images, func(i image.Image) bool { return i.Digest == img.Digest })
	s.deleted = append(s.deleted, img.References...)
	s.lagLeft = s.lag
	return nil
}

// deletedImages returns the references of the deleted images.
func (s *fakeImageDisk) deletedImages() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.deleted)
}

func (s *fakeImageDisk) Keeps(_ context.Context, digest string) bool {
	return digest == "sha256:imported"
}

func (s *fakeImageDisk) DiskUsed() (float64, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	n := len(s.images)
	if s.lagLeft > 0 {
		s.lagLeft--
		n++
	}
	return float64(n) / 10, nil
}

func TestImageGCOnFullDisk(t *testing.T) {
	for _, lag := range []int{0, 3} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t, containertest.RunForever)
			s := &fakeImageDisk{lag: lag}
			s.add("imported", w.now().Add(-time.Hour))
			s.add("web", w.now().Add(-time.Hour))
			for i := range 7 {
				s.add(fmt.Sprint("i", i), w.now().Add(time.Duration(i-30)*time.Minute))
			}
			defer w.runNode(w.newNode(func(cfg *Config) {
				cfg.Holdings = s
				cfg.ImageGC = imagegc.Policy{High: 0.85, Low: 0.65}
			}))()
			w.putObject(newPod("a")) // uses the image "web"
			advance(2 * time.Minute)
			if want := []string{"i0", "i1", "i2"}; !slices.Equal(s.deletedImages(), want) {
				t.Errorf("deleted images = %v, want %v", s.deletedImages(), want)
			}
			s.add("i7", w.now())
			advance(5 * time.Minute)
			if len(s.deletedImages()) != 3 {
				t.Errorf("images were deleted although the disk is not full: %v", s.deletedImages())
			}
		})
	}
}

func TestUnusedImagesExpire(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("too slow under the race detector")
	}
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, containertest.RunForever)
		s := &fakeImageDisk{}
		s.add("old", w.now().Add(-29*24*time.Hour))
		s.add("imported", w.now().Add(-100*24*time.Hour))
		defer w.runNode(w.newNode(func(cfg *Config) { cfg.Holdings = s }))()
		w.putObject(newPod("a", func(p *corev1.Pod) { p.Spec.Containers[0].Image = "other" }))
		advance(23 * time.Hour)
		if len(s.deletedImages()) > 0 {
			t.Errorf("images were deleted too early: %v", s.deletedImages())
		}
		advance(2 * time.Hour)
		if !slices.Equal(s.deletedImages(), []string{"old"}) {
			t.Errorf("deleted images = %v, want [old]", s.deletedImages())
		}
	})
}
