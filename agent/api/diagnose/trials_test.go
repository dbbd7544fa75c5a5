package diagnose_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/object/storage"
)

const webUnavailable = "default/deployment/web:unavailable"

// startTrial returns a project whose service web has no Pods, and its History, which the caller must
// store. An automatic update has paused the project for 20 seconds.
func startTrial(t *testing.T) (*apitest.Rollout, *release.History) {
	p := apitest.NewRollout(t)
	p.Web.Labels = map[string]string{release.LabelProject: "default", release.LabelService: "web"}
	p.Web.Spec.Template.Labels[release.LabelProject] = "default"
	p.Web.Status.ReadyReplicas = 0
	p.Web.Status.AvailableReplicas = 0
	p.Put(p.Web)

	ready := []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}
	p.Put(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n1", UID: "n1"}, Status: corev1.NodeStatus{Conditions: ready}})
	p.Put(&storage.VolumeState{ObjectMeta: metav1.ObjectMeta{Name: "pv", UID: "pv"}, Mirror: &storage.MirrorState{
		Snapshots: []storage.Snapshot{{ID: "s1", Phase: storage.SnapshotReady, Expires: time.Now().Add(time.Hour)}},
	}})

	saved := storage.ReleaseClaim{Claim: "data", State: storage.ClaimSaved, Volume: "pv", Snapshot: "s1"}
	return p, &release.History{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: release.ProjectHistory, UID: "history"},
		Releases: []release.Release{
			{Number: 1, Outcome: release.Succeeded, Data: &release.Data{Claims: []storage.ReleaseClaim{saved}}},
			{Number: 2, ID: "u1", Origin: release.ByUpdate, Images: []release.Image{{Service: "web", Reference: "web:1", Digest: "sha256:abc"}}},
		},
		Trial: &release.Trial{
			ID: "u1", Number: 2, Previous: 1, Unattended: true, Claims: []string{"data"}, Settle: release.DefaultSettle, Deadline: release.DefaultDeadline,
			Phase: release.TrialStarting, Waiting: "waiting for service db", Paused: time.Now().Add(-20 * time.Second),
		},
	}
}

func wantPhrases(t *testing.T, text string, phrases ...string) {
	t.Helper()
	for _, phrase := range phrases {
		if !strings.Contains(strings.Join(strings.Fields(text), " "), phrase) {
			t.Errorf("got %q, want it to contain %q", text, phrase)
		}
	}
}

func TestPlannedPauseIsNoProblem(t *testing.T) {
	p, h := startTrial(t)
	h.Undo = &release.Undo{User: "skein", To: 1}
	p.Put(h)
	p.Put(&corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "other", UID: "other"}, Status: corev1.PodStatus{Phase: corev1.PodFailed}})

	o := overviewOf(t, p.World)
	if len(o.Problems) != 1 || o.Problems[0].Object != "pod/other" || len(o.Notices) > 0 {
		t.Errorf("got the problems %q and the notices %+v, want only the Pod outside the project", o.Summaries, o.Notices)
	}
	if len(o.Expected) != 1 || o.Expected[0].ID != webUnavailable {
		t.Errorf("the expected problems %+v lack the service", o.Expected)
	}

	explanation, err := p.Explain("deploy", "web")
	if err != nil {
		t.Fatal(err)
	}
	wantPhrases(t, explanation, "for the trial of an automatic update: waiting for service db")
	wantPhrases(t, o.Text(), "for the trial of an automatic update: waiting for service db")
}

func TestClosedProjectIsProblem(t *testing.T) {
	t.Parallel()
	for remedy, change := range map[string]func(*release.History){
		"skein rollout undo --data --to-revision 1 -n default": func(h *release.History) { h.Trial.Stuck = "the cluster was recovered meanwhile" },
		"skein rollout status -w -n default":                   func(h *release.History) { h.Trial.Paused = time.Now().Add(-time.Hour) },
		"skein rollout undo --to-revision 1 -n default": func(h *release.History) {
			h.Trial.Stuck = "the snapshot was lost"
			h.Releases[0].Data = nil
		},
	} {
		t.Run(remedy, func(t *testing.T) {
			p, h := startTrial(t)
			change(h)
			p.Put(h)

			o := overviewOf(t, p.World)
			closed := problemWithID(o, problemWithID(o, webUnavailable).Cause)
			if !closed.Final || closed.Remedy != remedy {
				t.Errorf("the cause of the outage is %+v, want a final problem with the remedy %q", closed, remedy)
			}
			wantPhrases(t, closed.Summary, "closed", remedy, h.Trial.Stuck)
			if h.Trial.IsStuck() {
				wantPhrases(t, closed.Summary, `"skein apply -p `+h.Namespace+`" in the project's directory`)
			}
		})
	}
}

func TestHangingRevertSuggestsNoCommandThatWouldWait(t *testing.T) {
	p, h := startTrial(t)
	h.Trial.Phase = release.TrialUndoing
	h.Trial.Stuck = "the disk of n1 fails"
	h.Undo = &release.Undo{User: "skein", To: 1, Phase: release.UndoReverting, Since: time.Now().Add(-time.Minute)}
	p.Put(h)

	o := overviewOf(t, p.World)
	closed := problemWithID(o, problemWithID(o, webUnavailable).Cause)
	wantPhrases(t, closed.Summary, h.Trial.Stuck, "no apply can open the project")
	if text := closed.Summary + closed.Remedy; strings.Contains(text, "skein apply") || strings.Contains(text, "rollout undo") {
		t.Errorf("got %q", text)
	}
}

func TestUpdateHasOneNotice(t *testing.T) {
	t.Parallel()
	const undone = "; web [2J exited; returned to release 1 with its data; no acknowledged write was lost"
	for verdict, want := range map[release.Verdict]string{
		release.VerdictPassed:       "project default was updated; release 2 has web:1@abc",
		release.VerdictFailed:       "the update of project default failed and was undone" + undone,
		release.VerdictAborted:      "the update of project default was aborted" + undone,
		release.VerdictInconclusive: "project default cannot be tried, and was not updated" + undone,
	} {
		t.Run(string(verdict), func(t *testing.T) {
			p, h := startTrial(t)
			trial := h.Trial
			trial.Verdict = verdict
			trial.Ended = trial.Paused.Add(18 * time.Second)
			if verdict != release.VerdictPassed {
				trial.Undone = true
				trial.StopsChecked = true
				trial.Problem = &release.Problem{Message: "web\x1b[2J\u202eexited"}
				trial.Log = []string{"no such table"}
			}
			p.Put(h)

			o := overviewOf(t, p.World)
			if len(o.Notices) != 1 || !slices.Equal(o.Notices[0].Log, trial.Log) {
				t.Fatalf("%s: got the notices %+v, want one with the log", verdict, o.Notices)
			}
			wantPhrases(t, o.Notices[0].Summary, want, "paused for 18s")
			wantPhrases(t, o.Text(), want)

			// A user's trial replaces the record, and sends nothing itself.
			tried := h.Head()
			tried.Verdict = verdict
			tried.Outcome = trial.Outcome()
			tried.Ended = trial.Ended
			h.Trial = &release.Trial{ID: "manual", Verdict: release.VerdictAborted, Ended: time.Now()}
			p.Put(h)
			if later := overviewOf(t, p.World).Notices; len(later) != 1 || later[0].ID != o.Notices[0].ID {
				t.Errorf("%s: got the notices %+v after another trial, want the same one", verdict, later)
			}
		})
	}
}

func TestFailureAfterTrialNamesUndo(t *testing.T) {
	p, h := startTrial(t)
	h.Trial.Verdict = release.VerdictPassed
	h.Trial.Ended = time.Now()
	h.Head().Verdict = release.VerdictPassed
	h.Head().Ended = h.Trial.Ended
	p.Put(h)

	outage := problemWithID(overviewOf(t, p.World), webUnavailable)
	wantPhrases(t, outage.Remedy, "skein rollout undo --data --to-revision 1 -n default")
	wantPhrases(t, outage.Advice, "sets aside everything written to data since then")

	h.Trial.Ended = time.Now().Add(-48 * time.Hour)
	h.Head().Ended = h.Trial.Ended
	p.Put(h)
	wantPhrases(t, problemWithID(overviewOf(t, p.World), webUnavailable).Remedy, "skein explain")
}

func TestUpdateWithoutTrialAnnouncesItsFailure(t *testing.T) {
	p, h := startTrial(t)
	meta := metav1.ObjectMeta{Namespace: "default", Name: "migrate", UID: "migrate", Labels: p.Web.Labels}
	p.Put(&corev1.Pod{ObjectMeta: meta, Status: corev1.PodStatus{Phase: corev1.PodFailed}})

	step := release.Step{NewProgram: true}
	step.Workload.Name = "migrate"
	h.Trial = nil
	h.Run = &release.Run{ID: "u1", Number: 2, Steps: []release.Step{step}, Ended: time.Now()}
	h.Head().Outcome = release.Failed
	h.Head().Ended = time.Now()
	p.Put(h)

	o := overviewOf(t, p.World)
	if len(o.Notices) != 1 {
		t.Fatalf("got the notices %+v, want one", o.Notices)
	}
	wantPhrases(t, o.Notices[0].Summary, "the update of project default failed")
	if !problemWithID(o, "default/pod/migrate:unavailable").Announced || problemWithID(o, webUnavailable).Announced {
		t.Errorf("got the problems %+v, want the notice to replace only the migration's message", o.Problems)
	}
}
