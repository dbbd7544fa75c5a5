package view

import (
	"time"

	"github.com/skein-dev/skein/agent/leader/volume/replica/model"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/scheduling/ledger"
)

// ThinReport returns a node's report on its copy of a volume, if that is thin and mirrored.
func (w *View) ThinReport(v *model.Volume, node string) (storage.MirrorCopy, bool) {
	if !v.Ownership.Mirrored || v.State.Mirror == nil || !v.Thin() {
		return storage.MirrorCopy{}, false
	}
	return w.Reports.Member(v, v.State.Mirror.On(node))
}

// IsFull reports whether a volume's copy on a node is full.
func (w *View) IsFull(v *model.Volume, node string) bool {
	report, _ := w.ThinReport(v, node)
	return report.Full
}

// AllMirrorsReported reports whether every ready node has reported its copies of mirrored volumes,
// or the reports are overdue.
func (w *View) AllMirrorsReported() bool {
	disks, unlock := w.Reports.LockDisks()
	defer unlock()

	for name, n := range w.Nodes {
		if _, reported := disks.Mirrors[name]; n.Ready && !reported {
			return w.Reports.Overdue()
		}
	}
	return true
}

// RestoredOn reports whether the member of a mirrored volume on a node has a restored disk.
func (w *View) RestoredOn(v *model.Volume, node string) bool {
	report, _ := w.Reports.Member(v, v.State.Mirror.On(node))
	return report.Restored
}

// PrimaryRestored reports whether v is a mirrored volume that waits because its primary has a
// restored disk. A report from an earlier epoch does not count: a user may have forced that copy.
func (w *View) PrimaryRestored(v *model.Volume) bool {
	if !v.Ownership.Mirrored || !w.Confirmed(v) {
		return false
	}

	report, _ := w.Reports.Primary(v)
	return report.Restored && report.Record.Epoch == v.State.Mirror.Epoch
}

// StaleSince returns the time after which the copy on a node lacks writes, if that is known.
func (w *View) StaleSince(v *model.Volume, node string) (since time.Time, known bool) {
	if w.RestoredOn(v, node) {
		return time.Time{}, false
	}
	since, known = v.State.Mirror.StaleSince[node]
	return since, known
}

// ServingReport returns the report of a volume's primary, if that serves the current epoch.
func (w *View) ServingReport(v *model.Volume) (report storage.MirrorCopy, serving bool) {
	report, _ = w.Reports.Primary(v)
	serving = w.Confirmed(v) && w.IsReady(v.Owner()) && report.Epoch == v.State.Mirror.Epoch
	return report, serving
}

// IsShortOfRoom reports whether a node's copy of v is full, or its disk has less than room for data.
func (w *View) IsShortOfRoom(v *model.Volume, node string, room int64) bool {
	if report, _ := w.Reports.MirrorCopy(node, v.ID()); report.Full || report.Exhausted {
		return true
	}

	w.Cache.Lock()
	defer w.Cache.Unlock()
	balance := w.Cache.Balance(node)
	return balance.Free != ledger.Unlimited && balance.ForData < room
}
