package inventory

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/volume/replica/model"
	"github.com/skein-dev/skein/agent/leader/volume/replica/reports"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
)

// ConfirmMirror adopts the newest record that the nodes have stored, after the cluster was
// recovered or restored. The store may have forgotten that a mirror fell behind, so every copy that
// is in sync according to that record must have reported.
func (c *Checker) ConfirmMirror(v *model.Volume) error {
	if !v.Ownership.Mirrored || c.View.Confirmed(v) {
		return nil
	}

	record, found := c.View.Reports.NewestRecord(v.ID())
	if v.State.Mirror == nil {
		if !found {
			return nil
		}
		v.State.Mirror = &storage.MirrorState{}
	}
	if !record.After(v.State.Mirror.Record) {
		record = v.State.Mirror.Record
	}

	if nodes := c.Records.UnreportedNodes(v, record); len(nodes) > 0 {
		if v.State.Mirror.Revision == 0 {
			v.State.Mirror = nil // do not store the placeholder
		}
		if c.View.Reports.Overdue() {
			c.Txn.WarnOnce(v, "FailoverImpossible", "the cluster was recovered, and node "+nodes[0]+
				" may have newer data; "+c.Records.WaitOrForceHint(v))
		}
		c.Txn.RequeueAfter(reports.Timeout)
		return nil
	}

	c.adoptRecord(v, record)
	return nil
}

// adoptRecord confirms a record, and makes its primary the owner.
func (c *Checker) adoptRecord(v *model.Volume, record mirrorstate.Record) {
	c.Reverts.DropStaleOperations(v, record.PrimaryNode())

	generation := max(record.Generation, c.View.Generation()+v.State.Mirror.Inherited)
	v.State.Mirror.Set(record.Confirm(generation), c.View.Now)
	if record.Formatted {
		v.Ownership.New = false
	}
	if record.Thin { // the store may have an earlier, reserved volume
		v.State.Mirror.Unreserved = false
		v.State.Mirror.NoRoom = ""
	}
	kind := model.WithKindOf(v.Ownership, record, v.PV)
	v.SetThin(kind.Thin, kind.DeviceSize)

	if oldOwner := v.Owner(); record.PrimaryNode() != oldOwner {
		c.Pods.Drop(v.Group, v.Group.LocalPods())
		v.SetOwner(record.PrimaryNode())
		c.Txn.Event(v, corev1.EventTypeWarning, "DataFound",
			"now using the data on "+v.Owner()+" because it is newer than that on "+oldOwner)
	}
	c.Records.Read(v)
}
