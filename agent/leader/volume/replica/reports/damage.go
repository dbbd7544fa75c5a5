package reports

import (
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/internal/text/bytesize"
)

// recentRepair is the age up to which a repair in a node's first report is announced. The previous
// leader has announced an older one.
const recentRepair = time.Minute

// announceDamage records Events for the damage and the repairs that a node reports for the first time.
// Both maps are keyed by volume ID.
func (r *Receiver) announceDamage(node string, before, after map[string]storage.MirrorCopy) {
	for id, report := range after {
		events := damageEvents(node, before[id].Results, report.Results, r.Now())
		if len(events) == 0 {
			continue
		}

		v := r.Volumes.FindConfirmed(id)
		if v == nil {
			continue
		}
		for _, e := range events {
			r.Emit(controller.NewEvent(v.Subject(), corev1.EventTypeWarning, e.reason, e.text))
		}
	}
}

type damageEvent struct{ reason, text string }

// damageEvents compares two reports on a copy. Its texts name no file, because more users can read Events
// than volumes.
func damageEvents(node string, before, after storage.CheckResults, now time.Time) (events []damageEvent) {
	isKnown := !before.LastRepair.IsZero() || now.Sub(after.LastRepair) < recentRepair
	if isKnown && after.RepairedBytes > before.RepairedBytes {
		text := fmt.Sprintf("repaired damaged blocks on node %s from another copy (%s so far); check that node's disk",
			node, bytesize.BinaryWithUnit(after.RepairedBytes))
		events = append(events, damageEvent{"BlocksRepaired", text})
	}

	summary := after.Affected.Summary()
	if summary != "" && summary != before.Affected.Summary() {
		text := fmt.Sprintf("the volume has %s on node %s, which no other copy could repair", summary, node)
		events = append(events, damageEvent{"DataDamaged", text})
	}
	return events
}
