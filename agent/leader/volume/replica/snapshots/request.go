package snapshots

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/volume/replica/model"
	"github.com/skein-dev/skein/agent/leader/volume/replica/refuse"
	"github.com/skein-dev/skein/agent/object/projectop"
)

// checkIdle returns an error unless a volume can start a snapshot now.
func (m *Manager) checkIdle(v *model.Volume) error {
	if m.View.IsFull(v, v.Owner()) && !v.State.Reverting() {
		return refuse.Errorf(`free up disk space; "skein status" shows what uses it`,
			"the writes to %s wait, because the disk of node %s is full", v.ClaimName(), v.Owner())
	}
	return m.CheckAvailable(v)
}

// CheckAvailable is like checkIdle, but accepts a full volume, which a revert unmounts first.
func (m *Manager) CheckAvailable(v *model.Volume) error {
	mirror := v.State.Mirror
	switch {
	case mirror.Revert != nil:
		return refuse.Errorf("wait for that revert to finish",
			"%s is being reverted to snapshot %s", v.ClaimName(), mirror.Revert.Name)
	case v.Move.Converts():
		return refuse.Errorf("wait for the conversion to finish", "the volume of %s is being converted", v.ClaimName())
	case v.PendingSnapshot() != nil:
		return refuse.Transient(refuse.Errorf("wait for it to finish, or "+refuse.DeleteSnapshotHint(v),
			"snapshot %s of %s is still being taken", v.PendingSnapshot().Name, v.ClaimName()))
	}

	if _, serving := m.View.ServingReport(v); !serving {
		return refuse.Transient(refuse.Errorf(`run "skein status" for details`,
			"node %s does not serve %s at the moment", v.Owner(), v.ClaimName()))
	}

	for _, member := range mirror.Members {
		report, reported := m.View.Reports.Member(v, member)
		running := reported && m.View.IsReady(member.Node) && !report.Failed && report.Record.Revision > 0
		if running && !report.Snapshots.Known {
			return refuse.Transient(refuse.Errorf(`run "skein status" for details`,
				"node %s has not opened its copy of %s yet", member.Node, v.ClaimName()))
		}
	}
	return nil
}

// Delete deletes a snapshot from all volumes that it covers, and returns their claims.
func (m *Manager) Delete(v *model.Volume, name string) (claims []string, err error) {
	named := v.State.Mirror.SnapshotNamed(name)
	if named == nil {
		return nil, refuse.UnknownSnapshot(v, name)
	}

	if t := projectop.TrialOf(m.View.Store, v.ClaimRef().Namespace); t.Needs(*named) {
		return nil, refuse.Errorf(t.Hint(), "%s, and needs snapshot %s", t.Reason(), name)
	}

	volumes := m.View.CutTogether(named)
	for _, member := range volumes {
		if member.RevertNeeds(named.ID) {
			return nil, refuse.Errorf("wait for the revert to finish",
				"a revert of %s needs snapshot %s", member.ClaimName(), name)
		}
	}

	for _, member := range volumes {
		m.MarkDeleted(member.State.Mirror.Snapshot(named.ID))
		m.Txn.Event(member, corev1.EventTypeNormal, "SnapshotDeleted", "deleted snapshot "+name)
	}
	return model.ShortClaimNames(volumes), nil
}

// SkipResyncSnapshot lets the current resyncs of a volume's group continue without a snapshot.
func (m *Manager) SkipResyncSnapshot(v *model.Volume) error {
	anyBehind := false
	for _, member := range v.Group.Volumes {
		mirror := member.State.Mirror
		if !m.View.SupportsSnapshots(member) || len(mirror.InSync()) == len(mirror.Members) {
			continue
		}

		anyBehind = true
		mirror.UnsafeResync = true
		m.Txn.Event(member, corev1.EventTypeWarning, "ResyncUnprotected",
			"the resync continues without a snapshot; until it ends, the mirror is of no use if node "+
				member.Owner()+" is lost")
	}

	if !anyBehind {
		return refuse.Errorf("", "all copies of %s are in sync", v.ClaimName())
	}
	return nil
}
