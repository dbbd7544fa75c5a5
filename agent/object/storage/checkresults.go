package storage

import (
	"time"

	"github.com/skein-dev/skein/internal/storage/damage"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// CheckResults describes what the stored checksums of one copy have revealed.
type CheckResults struct {
	LastScrub time.Time // when the last scrub finished; zero if none has
	// DamagedBytes is the size of the blocks that do not match their checksums, and are not repaired.
	DamagedBytes int64
	// Affected is what uses these blocks. It is set only by the primary, and after a short delay.
	Affected damage.Report
	// RepairedBytes is the size of the damaged blocks that were replaced with those of another copy.
	RepairedBytes int64
	LastRepair    time.Time
}

func (r CheckResults) message() *skeinv1.MirrorChecks {
	if r.LastScrub.IsZero() && r.DamagedBytes == 0 && r.RepairedBytes == 0 {
		return nil
	}

	out := &skeinv1.MirrorChecks{DamagedBytes: r.DamagedBytes, Affected: r.Affected.Message(), RepairedBytes: r.RepairedBytes}
	if !r.LastScrub.IsZero() {
		out.LastScrubNs = r.LastScrub.UnixNano()
	}
	if !r.LastRepair.IsZero() {
		out.LastRepairNs = r.LastRepair.UnixNano()
	}
	return out
}

func checkResultsOf(m *skeinv1.MirrorChecks) CheckResults {
	out := CheckResults{DamagedBytes: m.GetDamagedBytes(), Affected: damage.ReportOf(m.GetAffected()), RepairedBytes: m.GetRepairedBytes()}
	if ns := m.GetLastScrubNs(); ns != 0 {
		out.LastScrub = time.Unix(0, ns)
	}
	if ns := m.GetLastRepairNs(); ns != 0 {
		out.LastRepair = time.Unix(0, ns)
	}
	return out
}
