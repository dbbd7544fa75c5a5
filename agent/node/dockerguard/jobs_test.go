package dockerguard

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/skein-dev/skein/internal/docker/dockerproject"
	"github.com/skein-dev/skein/internal/docker/hostjobs"
)

func TestJobIsReportedUntilItHasChanged(t *testing.T) {
	inWorld(t, func(w *world) {
		w.jobs = []hostjobs.Job{{Namespace: "shop", File: "/etc/crontab", Line: 7, Text: "docker exec db dump -pSECRET"}}
		w.start()
		w.setPhase(dockerproject.Moved)
		w.composeUp() // its report must not clear the job

		if diff := cmp.Diff([]dockerproject.Job{{File: "/etc/crontab", Line: 7}}, w.status().Jobs); diff != "" {
			w.Errorf("jobs (-want +got):\n%s", diff)
		}

		w.mu.Lock()
		w.jobs = nil
		w.mu.Unlock()
		pass(resync)
		if jobs := w.status().Jobs; len(jobs) > 0 {
			w.Errorf("the record still has %v", jobs)
		}
	})
}
