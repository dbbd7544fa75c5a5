package metrics

import (
	"time"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

var (
	mirrorFamilies families

	mirrorDesired  = mirrorFamilies.gauge("skein_volume_mirror_desired_copies", "Number of copies that the claim requests, including the primary. Below three nodes, at most those that exist.", "namespace", "persistentvolumeclaim")
	mirrorCurrent  = mirrorFamilies.gauge("skein_volume_mirror_current_copies", "Copies that have all flushed writes and are on ready nodes, including the primary.", "namespace", "persistentvolumeclaim")
	mirrorState    = mirrorFamilies.gauge("skein_volume_mirror_copy_info", "Always 1. The state is `primary`, `in sync`, `resyncing`, `out of date`, `restored` or `failed`.", "namespace", "persistentvolumeclaim", "node", "state")
	mirrorResync   = mirrorFamilies.gauge("skein_volume_mirror_resync_progress_ratio", "Progress of a running resync, from 0 to 1.", "namespace", "persistentvolumeclaim", "node")
	mirrorRepaired = mirrorFamilies.counter("skein_volume_mirror_repaired_bytes_total", "Bytes of the copy that were damaged or differed from the primary, and were repaired.", "namespace", "persistentvolumeclaim", "node")
	mirrorDamaged  = mirrorFamilies.gauge("skein_volume_mirror_damaged_bytes", "Bytes of the copy that do not match their checksums and are not repaired, including unused ones.", "namespace", "persistentvolumeclaim", "node")
	mirrorScrubbed = mirrorFamilies.gauge("skein_volume_mirror_last_scrub_timestamp_seconds", "When all of the copy's data was last verified.", "namespace", "persistentvolumeclaim", "node")
	mirrorFlushes  = mirrorFamilies.counter("skein_volume_mirror_flushes_total", "Completed flushes.", "namespace", "persistentvolumeclaim")
	mirrorFlushing = mirrorFamilies.counter("skein_volume_mirror_flush_seconds_total", "Total duration of the completed flushes. Divide its rate by that of the flushes to get the mean latency.", "namespace", "persistentvolumeclaim")
)

// A Mirror describes the mirrored volume of a claim.
type Mirror struct {
	Namespace, Claim string
	Info             *skeinv1.VolumeMirrorInfo
	Current          int // copies that are in sync and on ready nodes
	Flushes          uint64
	FlushTime        time.Duration
}

// mirrors reports on mirrored volumes.
type mirrors struct{ list func() []Mirror }

func (s mirrors) collect(out *sink) {
	if s.list == nil {
		return
	}
	for _, m := range s.list() {
		out.emit(mirrorDesired, float64(m.Info.GetDesired()), m.Namespace, m.Claim)
		out.emit(mirrorCurrent, float64(m.Current), m.Namespace, m.Claim)
		if m.Flushes > 0 { // a new leader has no report yet, and a zero would look like a reset
			out.emit(mirrorFlushes, float64(m.Flushes), m.Namespace, m.Claim)
			out.emit(mirrorFlushing, m.FlushTime.Seconds(), m.Namespace, m.Claim)
		}
		for _, c := range m.Info.GetCopies() {
			out.emit(mirrorState, 1, m.Namespace, m.Claim, c.GetNode(), c.GetState())
			out.emit(mirrorRepaired, float64(c.GetRepairedBytes()), m.Namespace, m.Claim, c.GetNode())
			out.emit(mirrorDamaged, float64(c.GetDamagedBytes()), m.Namespace, m.Claim, c.GetNode())
			if c.GetLastScrub() > 0 {
				out.emit(mirrorScrubbed, float64(c.GetLastScrub()), m.Namespace, m.Claim, c.GetNode())
			}
			if c.GetState() == "resyncing" {
				out.emit(mirrorResync, float64(c.GetResyncPercent())/100, m.Namespace, m.Claim, c.GetNode())
			}
		}
	}
}
