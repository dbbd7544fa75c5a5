package diagnose

import (
	"fmt"
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/internal/text/bytesize"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A volume that is written without a pause waits even for a healthy mirror. These limits separate
// that from a mirror that is slow.
const (
	// From noticeableDelay for each flush, the wait is a warning. The nodes may be far apart on purpose.
	noticeableDelay = 2 * time.Millisecond
	// From slowDelay, it is a problem, unless the mirror still receives bulkRate bytes per second.
	slowDelay = 10 * time.Millisecond
	bulkRate  = 16 << 20
)

// slowdown describes how a mirror limits the volume's writes, or returns "". severe is true if the
// mirror is known to be slow.
func (v *mirroredVolume) slowdown() (text string, severe bool) {
	s := v.mirror.Slowdown
	perFlush := fmt.Sprintf("%.1f ms", s.PerFlush.Seconds()*1000)
	if s.PerFlush < noticeableDelay || !v.waitsFor(s) {
		return "", false
	}

	if s.Node == "" {
		if s.PerFlush < slowDelay {
			return "", false
		}
		return fmt.Sprintf("has slow writes: in the last minute, flushes took %d%% of the time, or %s each; "+
			"check the disks of its nodes and the network between them", s.Percent, perFlush), false
	}

	text = fmt.Sprintf("is slowed down by its mirror on node %s: in the last minute, writes waited for the mirror %d%% of the time, "+
		"or %s for each flush, and reached %s/s; check the disk of %[1]s and its network connection to %[5]s",
		s.Node, s.Percent, perFlush, bytesize.BinaryWithUnit(s.BytesPerSecond), v.mirror.GetCopies()[0].GetNode())
	return text, s.PerFlush >= slowDelay && s.BytesPerSecond < bulkRate
}

// waitsFor reports whether the mirror that a slowdown is about still receives the volume's writes.
func (v *mirroredVolume) waitsFor(s storage.MirrorSlowdown) bool {
	return slices.ContainsFunc(v.mirror.GetCopies()[1:], func(c *skeinv1.MirrorCopyInfo) bool {
		connected := c.GetState() == backend.CopyInSync || c.GetState() == backend.CopyResyncing
		return connected && (s.Node == "" || s.Node == c.GetNode())
	})
}

// addSlowdown reports a mirror that limits the volume's writes.
func (v *mirroredVolume) addSlowdown(o *Overview) {
	text, severe := v.slowdown()
	if text == "" {
		return
	}
	if !severe {
		o.Warnings = append(o.Warnings, v.subject()+" "+text)
		return
	}

	slowDisk := nodeProblem(v.mirror.Slowdown.Node, string(core.NodeDiskSlow), "")
	p := objectProblem(backend.ClaimOf(v.PersistentVolume), "slow", v.subject()+" "+text)
	o.add(p.withRemedy(slowDisk.Remedy).causedBy(slowDisk.ID))
}
