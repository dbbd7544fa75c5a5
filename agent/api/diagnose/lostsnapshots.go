package diagnose

import (
	"fmt"
	"strings"
	"time"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object/storage"
)

// lostSnapshots describes the snapshots that a volume has lost recently. Each result completes a
// sentence about the volume, and covers one node and cause.
func (v *mirroredVolume) lostSnapshots(now time.Time) (texts []string) {
	var causes []string
	names := map[string][]string{}
	latest := map[string]time.Time{}
	for _, lost := range v.recorded.Mirror.LostSnapshots {
		if now.Sub(lost.At) > storage.KeepLostSnapshot {
			continue
		}

		cause := "node " + lost.Node + " had the last copy, but " + lost.Cause
		if names[cause] == nil {
			causes = append(causes, cause)
		}
		names[cause] = append(names[cause], lost.Name)
		latest[cause] = lost.At
	}

	for _, cause := range causes {
		texts = append(texts, fmt.Sprintf("has lost %s (%s) as of %s: %s",
			backend.Plural(len(names[cause]), "snapshot"), strings.Join(names[cause], ", "), formatTime(latest[cause]), cause))
	}
	return texts
}
