package autoscale

import (
	"context"
	"errors"
	"maps"
	"slices"
	"testing"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// answering is a Sampler of whose nodes one answers, with nothing.
type answering struct {
	Sampler
	node string
}

func (a answering) Samples(_ context.Context, node string, _ []string) ([]*skeinv1.ContainerSample, error) {
	if node != a.node {
		return nil, errors.New("no answer")
	}
	return nil, nil
}

func TestNothingIsKeptOfPodsThatAreGone(t *testing.T) {
	s := newSamples()
	for _, p := range []*cache.Pod{{Uid: "a", Node: "n1"}, {Uid: "b", Node: "silent"}, {Uid: "c", Node: "n1"}} {
		s.containers[p.Uid] = []container{{name: "main"}}
		s.collect(t.Context(), answering{node: "n1"}, cache.Pods{state.Key{Name: p.Uid}: p})
	}
	got := slices.Concat(slices.Collect(maps.Keys(s.containers)), slices.Collect(maps.Keys(s.last)), slices.Collect(maps.Keys(s.usage)))
	if want := []string{"c", "c", "c"}; !slices.Equal(got, want) {
		t.Errorf("containers, samples and usage are kept of %v, want %v", got, want)
	}
}
