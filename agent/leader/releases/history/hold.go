package history

import (
	"maps"
	"slices"

	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/release"
)

// freeWritten ends the hold of the services that the run has written. Their workloads have the digests from
// then on. Package holds removes the Hold once it keeps nothing.
func freeWritten(h *release.History) {
	// The run of a release from before the hold is still followed for a while.
	if h.Hold == nil || h.RunOf(h.Head()) == nil || h.Head().Number <= h.Hold.Release {
		return
	}

	for _, s := range h.Run.Select((*release.Step).Written) {
		if s.Service != "" && h.Hold.Keeps(s.Service) {
			h.Hold.Applied = append(h.Hold.Applied, s.Service)
		}
	}

	maps.DeleteFunc(h.Hold.Digests, func(reference, _ string) bool {
		return slices.ContainsFunc(h.Head().Images, func(image release.Image) bool {
			return !h.Hold.Keeps(image.Service) && podspec.FamiliarImage(image.Reference) == reference
		})
	})
}
