package diagnose_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/object/release"
)

func TestFailingSecondRunGivesTheChoices(t *testing.T) {
	p, h := startTrial(t)
	spec := &p.Web.Spec.Template.Spec
	spec.Volumes = []corev1.Volume{{Name: "media", VolumeSource: corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: "/srv/media"}}}}
	spec.Containers[0].VolumeMounts = []corev1.VolumeMount{{Name: "media", MountPath: "/media"}}
	p.Put(p.Web)
	h.Trial.Phase = release.TrialRepeating
	h.Trial.Stuck = "service web failed"
	h.Run = &release.Run{ID: h.Trial.ID, Number: h.Trial.Number}
	p.Put(h)

	wantPhrases(t, problemWithID(overviewOf(t, p.World), "default/project:closed").Summary,
		"second run fails", "opens by itself", "skein apply -p default", "undo --data --to-revision 1", "cannot return /srv/media")

	h.Releases[0].Data = nil
	p.Put(h)
	wantPhrases(t, overviewOf(t, p.World).Text(), "undo --to-revision 1", "only the code", "no snapshot of the earlier data in /srv/media")
}

func TestResultOfTrialClaimsOnlyWhatWasDone(t *testing.T) {
	p, h := startTrial(t)
	h.Trial.Ended = time.Now()
	h.Trial.Verdict = release.VerdictPassed
	h.Trial.Remarks = []string{"not checked: the scheduled task cron"}
	p.Put(h)
	wantPhrases(t, overviewOf(t, p.World).Notices[0].Summary, "was updated", h.Trial.Remarks[0])

	h.Trial.Verdict = release.VerdictFailed
	h.Trial.Undone = true
	h.Trial.Unisolated = true
	p.Put(h)
	wantPhrases(t, overviewOf(t, p.World).Notices[0].Summary, "failed, and its code and volumes were reverted", "outside the project")
}

func TestSimilarProjectsShareTheNoteOnCoverage(t *testing.T) {
	w := apitest.New(t)
	for i := range 30 {
		name := fmt.Sprint("p", i)
		coverage := &release.Coverage{Trial: true, HostPaths: []string{"/srv/" + name}}
		if i == 7 {
			coverage.Neighbors = []string{"db:5432 in project shared"}
		}
		w.MustApply("{apiVersion: v1, kind: Namespace, metadata: {name: " + name + "}}")
		w.Put(&release.Updates{ObjectMeta: metav1.ObjectMeta{Namespace: name, Name: release.ProjectHistory, UID: types.UID(name)}, Coverage: coverage})
	}

	text := overviewOf(t, w).Text()
	if strings.Count(text, "updates of ") != 1 || strings.Count(text, "connects to") != 1 {
		t.Errorf("want one note and one warning:\n%s", text)
	}
	wantPhrases(t, text, "updates of p0, p1, p10, p11, p12 and 25 more protect", "during a rehearsal only", "project p7 connects to db:5432 in project shared", "trial: {isolate: false}")
}
