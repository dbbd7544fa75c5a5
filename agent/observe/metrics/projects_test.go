package metrics

import (
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
)

func projectsOnTrial() []object.Object {
	meta := func(namespace string) metav1.ObjectMeta {
		return metav1.ObjectMeta{Namespace: namespace, Name: release.ProjectHistory, UID: types.UID(namespace)}
	}
	scheduled := &release.Candidate{State: release.CandidateScheduled, InstallAt: time.Unix(2000, 0)}
	return []object.Object{
		&release.History{ObjectMeta: meta("paused"), Trial: &release.Trial{Phase: release.TrialStarting, Paused: time.Now()}},
		&release.History{ObjectMeta: meta("late"), Trial: &release.Trial{Phase: release.TrialUndoing, Paused: time.Now().Add(-time.Hour)}},
		&release.History{ObjectMeta: meta("open"), Trial: &release.Trial{Verdict: release.VerdictFailed, Paused: time.Unix(980, 0), Ended: time.Unix(1000, 0)}},
		&release.Updates{ObjectMeta: meta("open"), Tags: []release.Tag{{Reference: "web:1", Error: "denied", Available: scheduled}}},
	}
}

func TestProjectMetrics(t *testing.T) {
	t.Parallel()
	s, a := newServer(t)
	a.put(projectsOnTrial()...)

	got := scrape(t, s.Cluster())
	for _, line := range []string{
		`skein_project_paused{namespace="paused"} 1`,
		`skein_project_paused{namespace="late"} 0`,
		`skein_project_paused{namespace="open"} 0`,
		`skein_project_trial_stuck{namespace="paused"} 0`,
		`skein_project_trial_stuck{namespace="late"} 1`,
		`skein_project_trial_phase{namespace="paused",phase="starting"} 1`,
		`skein_project_trial_pause_seconds{namespace="open"} 20`,
		`skein_project_update_end_timestamp_seconds{namespace="open",verdict="failed"} 1000`,
		`skein_project_update_available{image="web:1",namespace="open",state="scheduled"} 1`,
		`skein_project_update_install_timestamp_seconds{image="web:1",namespace="open"} 2000`,
		`skein_project_update_check_overdue{image="web:1",namespace="open"} 1`,
	} {
		if !strings.Contains(got, line+"\n") {
			t.Errorf("scrape lacks the line %s", line)
		}
	}
}
