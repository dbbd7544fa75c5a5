package releases

import (
	"context"
	"slices"

	"github.com/skein-dev/skein/agent/leader/releases/history"
	"github.com/skein-dev/skein/agent/object"
)

// maxShownWarnings limits the size of a History. Further warnings are shown by every apply.
const maxShownWarnings = 1000

// RecordShownWarnings replaces the digests of a project's warnings. It ignores a project without releases.
func (c *Controller) RecordShownWarnings(ctx context.Context, namespace string, digests []uint32) error {
	digests = slices.Compact(slices.Sorted(slices.Values(digests)))
	digests = digests[:min(len(digests), maxShownWarnings)]

	return c.histories.Update(ctx, object.ProjectHistoryKey(namespace), func(h *history.Copy) error {
		if h.Head() == nil || slices.Equal(h.ShownWarnings, digests) {
			return nil
		}
		h.ShownWarnings = digests
		return c.histories.Commit(ctx, h)
	})
}
