package diagnose

import (
	"fmt"
	"strings"
	"time"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object/storage"
)

// A snapshotLoss describes the snapshots that a volume has lost on one node for one cause.
type snapshotLoss struct {
	text   string // completes a sentence about the volume
	latest storage.LostSnapshot
}

// addLostSnapshots adds a note for each loss of snapshots, and a notice while it is recent.
func (dg *Diagnoser) addLostSnapshots(o *Overview, v *mirroredVolume) {
	now := dg.Cfg.Now()
	for _, loss := range v.lostSnapshots(now) {
		text := v.subject() + " " + loss.text
		o.Notes = append(o.Notes, text)

		if now.Sub(loss.latest.At) < noticeAge {
			p := objectProblem(backend.ClaimOf(v.PersistentVolume), "snapshot-"+loss.latest.ID, text)
			p.Since = loss.latest.At
			o.Notices = append(o.Notices, p)
		}
	}
}

// lostSnapshots returns the recent losses of a volume's snapshots.
func (v *mirroredVolume) lostSnapshots(now time.Time) (losses []snapshotLoss) {
	var causes []string
	names := map[string][]string{}
	latest := map[string]storage.LostSnapshot{}
	for _, lost := range v.recorded.Mirror.LostSnapshots {
		if now.Sub(lost.At) > storage.KeepLostSnapshot {
			continue
		}

		cause := "node " + lost.Node + " had the last copy, but " + lost.Cause
		if names[cause] == nil {
			causes = append(causes, cause)
		}
		names[cause] = append(names[cause], lost.Name)
		latest[cause] = lost
	}

	for _, cause := range causes {
		text := fmt.Sprintf("has lost %s (%s) as of %s: %s",
			backend.Plural(len(names[cause]), "snapshot"), strings.Join(names[cause], ", "), formatTime(latest[cause].At), cause)
		losses = append(losses, snapshotLoss{text: text, latest: latest[cause]})
	}
	return losses
}
