package autoscale

import (
	"context"
	"errors"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// oneNodeSampler is a Sampler for which only one node responds, with no samples.
type oneNodeSampler struct {
	Sampler
	node string
}

func (a oneNodeSampler) Samples(_ context.Context, node string, _ []string) ([]*skeinv1.ContainerSample, error) {
	if node != a.node {
		return nil, errors.New("no answer")
	}
	return nil, nil
}

func TestCollectForgetsDeletedPods(t *testing.T) {
	s := newSamples()
	for _, p := range []*cache.Pod{{Uid: "a", Node: "n1"}, {Uid: "b", Node: "silent"}, {Uid: "c", Node: "n1"}} {
		s.containers[p.Uid] = []container{{name: "main"}}
		s.collect(t.Context(), oneNodeSampler{node: "n1"}, cache.Pods{state.Key{Name: p.Uid}: p})
	}
	got := slices.Concat(slices.Collect(maps.Keys(s.containers)), slices.Collect(maps.Keys(s.last)), slices.Collect(maps.Keys(s.usage)))
	if want := []string{"c", "c", "c"}; !slices.Equal(got, want) {
		t.Errorf("containers, samples and usage have keys %v, want %v", got, want)
	}
}

// Two reconciles can run back to back. The two samples of a new container then show no CPU time,
// which must not be read as an idle container.
func TestFirstUsageNeedsFullWindow(t *testing.T) {
	t.Parallel()
	s := newSamples()
	start := time.Now()
	take := func(after, cpu time.Duration) (usage, bool) {
		s.update([]*skeinv1.ContainerSample{{PodUid: "a", Container: "main", CpuNs: cpu.Nanoseconds()}}, []string{"a"}, start.Add(after))
		u, ok := s.usage["a"]["main"]
		return u, ok
	}
	for _, after := range []time.Duration{0, 0, minSampleWindow - time.Millisecond} {
		if u, ok := take(after, 0); ok {
			t.Fatalf("usage after %s is %v cores, want none yet", after, u.cpu)
		}
	}
	for range 2 { // an immediate second sample keeps the result
		if u, ok := take(minSampleWindow, minSampleWindow/2); !ok || u.cpu != 0.5 || !u.from.Equal(start) {
			t.Errorf("usage is %+v (known: %t), want 0.5 cores since the first sample", u, ok)
		}
	}
}
