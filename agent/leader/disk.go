package leader

import (
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/scheduling/ledger"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// ReportDisk records a node's measurement of its disk. It does nothing if the measurement is absent
// or implausible, or if this node is not the leader.
func (l *Leader) ReportDisk(node string, disk *skeinv1.DiskSpace) {
	r := l.active()
	size := disk.GetSizeBytes()
	free := disk.GetFreeBytes()
	if r == nil || size <= 0 || size >= ledger.Unlimited || free < 0 || free > size {
		return
	}
	r.Cache.MeasureDisk(node, ledger.Measurement{Source: ledger.Report, Size: size, Free: free, Images: disk.GetImageBytes()})
}

// DiskUsage returns a node's latest report on its disk. Only the leader has reports.
func (l *Leader) DiskUsage(node string) (usage storage.DiskUsage, reported bool) {
	r := l.active()
	if r == nil {
		return storage.DiskUsage{}, false
	}
	return r.Cache.DiskUsage(node)
}
