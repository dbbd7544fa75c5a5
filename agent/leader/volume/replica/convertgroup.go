package replica

import "slices"

// stopForConversions stops the Pods of a volume for the final copy. If other volumes of its
// consistency group are being converted too, it waits for their first copies, so that the Pods
// restart only once.
func (p *pass) stopForConversions(v *volume) error {
	if !p.hasFirstCopy(v) {
		return nil
	}

	volumes := v.copyingWith()
	if slices.ContainsFunc(volumes, func(other *volume) bool { return !p.hasFirstCopy(other) }) {
		p.requeueAfter(placementRetryInterval) // this pass may still cancel the other conversion
		return nil
	}
	// The pass handles the volumes in this order, so the others have had their turn.
	if v != volumes[len(volumes)-1] {
		return nil
	}

	// Pods that use only other volumes of the consistency group keep running.
	err := p.stopPods(groupUsing(volumes))
	for _, other := range volumes {
		if other.move.Stopping && other.ownership.Mirrored {
			other.ownership.Generation++ // the new directory gets a generation that no other attempt has used
		}
	}
	return err
}

// copyingWith returns v and the volumes that Pods use together with it, if their conversions have
// not stopped the Pods yet. v must have such a conversion.
func (v *volume) copyingWith() []*volume {
	return v.group.filter(func(other *volume) bool {
		copying := other.move.Converts() && !other.move.Stopping
		return other == v || copying && other.used && v.used
	}).volumes
}

// hasFirstCopy reports whether so little of a conversion is left to copy that the Pods can stop.
func (p *pass) hasFirstCopy(v *volume) bool {
	if v.state.Mirror == nil {
		return false
	}

	report, _ := p.reports.primary(v)
	return report.Conversion.Since.Equal(v.move.Since) && report.Conversion.Ready
}
