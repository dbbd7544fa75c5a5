package history

import (
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/release"
)

// freeWritten ends the hold of the services that the run has written. Package holds removes the Hold once it
// keeps nothing.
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

	// If the run fails, the held services still have their old digests, which the next apply must not keep.
	for _, image := range h.Head().Images {
		reference := podspec.FamiliarImage(image.Reference)
		isWritten := !h.Hold.Keeps(image.Service) && image.Digest != ""
		if isWritten && h.Hold.Digest(reference) != "" {
			h.Hold.Digests[reference] = image.Digest
		}
	}
}
