package conversion

import (
	"slices"

	"github.com/skein-dev/skein/agent/leader/volume/replica/model"
)

// stopForConversions stops the Pods of a volume for the final copy. If other volumes of its
// consistency group are being converted too, it waits for their first copies, so that the Pods
// restart only once.
func (c *Converter) stopForConversions(v *model.Volume) error {
	if !c.hasFirstCopy(v) {
		return nil
	}

	volumes := copyingWith(v)
	if slices.ContainsFunc(volumes, func(other *model.Volume) bool { return !c.hasFirstCopy(other) }) {
		c.Txn.RequeueAfter(model.PlacementRetryInterval) // this pass may still cancel the other conversion
		return nil
	}
	// The pass handles the volumes in this order, so the others have had their turn.
	if v != volumes[len(volumes)-1] {
		return nil
	}

	// Pods that use only other volumes of the consistency group keep running.
	err := c.Pods.StopForMove(model.GroupUsing(volumes))
	for _, other := range volumes {
		if other.Move.Stopping && other.Ownership.Mirrored {
			other.Ownership.Generation++ // the new directory gets a generation that no other attempt has used
		}
	}
	return err
}

// copyingWith returns v and the volumes that Pods use together with it, if their conversions have
// not stopped the Pods yet. v must have such a conversion.
func copyingWith(v *model.Volume) []*model.Volume {
	return v.Group.Filter(func(other *model.Volume) bool {
		copying := other.Move.Converts() && !other.Move.Stopping
		return other == v || copying && other.Used && v.Used
	}).Volumes
}

// hasFirstCopy reports whether so little of a conversion is left to copy that the Pods can stop.
func (c *Converter) hasFirstCopy(v *model.Volume) bool {
	if v.State.Mirror == nil {
		return false
	}

	report, _ := c.View.Reports.Primary(v)
	return report.Conversion.Since.Equal(v.Move.Since) && report.Conversion.Ready
}
