package dashboard_test

import (
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/agent/object/release"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const projectPage = "project?ns=default"

// withProject makes default/web a project whose second release has failed its trial, after an incident.
func withProject(f *fixture) *fixture {
	web := f.statefulSet("default", "web")
	web.Labels = map[string]string{release.LabelProject: "default", release.LabelService: "web"}
	f.Put(web)

	now := time.Now()
	problem := &release.Problem{Message: "check " + markup}
	f.Put(&release.History{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: release.ProjectHistory, UID: "history"},
		Releases: []release.Release{
			{Number: 1, At: now, Origin: release.Found, Outcome: release.Succeeded},
			{
				Number: 2, At: now, Origin: release.ByApply, Outcome: release.Failed, User: "user " + markup, Verdict: release.VerdictFailed, Problem: problem,
				Commit: release.Commit{Hash: "<script>", Subject: "subject " + markup, Dirty: true},
				Images: []release.Image{{Service: "web", Reference: "image " + markup}},
			},
		},
		Undo: &release.Undo{User: "undo " + markup, To: 1, Since: now, Phase: release.UndoRestoring},
		Trial: &release.Trial{
			Number: 2, Previous: 1, Phase: release.TrialUndoing, Paused: now, Verdict: release.VerdictFailed, Problem: problem, Log: []string{"log " + markup},
		},
	})

	f.Put(&cluster.IncidentLog{
		ObjectMeta: metav1.ObjectMeta{Name: cluster.IncidentLogName, UID: "incidents"},
		Last: &cluster.Incident{
			Summary: "node n9 was lost", Since: metav1.NewTime(now.Add(-time.Hour)), Ended: metav1.NewTime(now.Add(-50 * time.Minute)),
			Impacts: []cluster.Impact{{Project: "default", Text: "default was down " + markup}, {Project: "secret", Text: "secret was down"}},
		},
	})
	return f
}

func section(page, id string) string {
	_, rest, _ := strings.Cut(page, `<section id="`+id+`"`)
	text, _, _ := strings.Cut(rest, "</section>")
	return text
}

func TestProjectHistoryIsText(t *testing.T) {
	_, page := withProject(populated(t)).user("view", "").get(projectPage)

	wantNoText(t, page, markup, "<script>")
	history := section(page, "releases")
	wantText(t, history, "found running", "trial failed", "with uncommitted changes", "returning to the earlier code and data")
	for _, field := range []string{"user", "subject", "image", "undo", "check", "log"} {
		wantText(t, history, field+" &lt;img src=x")
	}
}

func TestOverviewHasOneRowForProject(t *testing.T) {
	_, page := withProject(populated(t)).user("view", "").get("")

	wantText(t, section(page, "projects"), "https://web.localhost", "Undoing", "web:1.2", "release 2", "three servers", "No volumes", "Not checked")
	wantText(t, section(page, "applications"), "vault")
	wantNoText(t, section(page, "applications"), "web")
	wantText(t, section(page, "incident"), "node n9 was lost", "over after 10m", "secret was down")
}

func TestProjectNamesTheDataThatNoBackupHas(t *testing.T) {
	f := withProject(populated(t))
	web := f.statefulSet("default", "web")
	web.Labels = map[string]string{release.LabelProject: "default", release.LabelService: "web"}
	spec := &web.Spec.Template.Spec
	spec.Volumes = []corev1.Volume{{Name: "media", VolumeSource: corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: "/srv/media"}}}}
	spec.Containers[0].VolumeMounts = []corev1.VolumeMount{{Name: "media", MountPath: "/media"}}
	f.Put(web)

	_, page := f.user("view", "").get("")
	wantText(t, section(page, "projects"), "skein does not back up /srv/media")
}

func TestProjectSurvival(t *testing.T) {
	for want, risks := range map[string]map[string]*skeinv1.CheckSurvivalResponse{
		"claim data is not mirrored": {"default": {Summary: "claim data is not mirrored"}},
		">Yes<":                      {"secret": {Summary: "another project"}},
	} {
		t.Run(want, func(t *testing.T) {
			f := withProject(populated(t))
			f.Placement.Risks = risks
			for _, name := range []string{"n2", "n3"} {
				f.Put(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name, UID: types.UID(name)}})
			}
			awaitContent(t, f.user("view", "").stream(projectPage), want)
		})
	}
}

func TestProjectSurvivalIsUnknownWithLostNode(t *testing.T) {
	f := withProject(populated(t))
	lost := corev1.NodeCondition{Type: corev1.NodeReady, Status: corev1.ConditionUnknown, Reason: object.ReasonNodeLost}
	f.Put(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n2", UID: "n2"}})
	f.Put(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n3", UID: "n3"}, Status: corev1.NodeStatus{Conditions: []corev1.NodeCondition{lost}}})

	awaitContent(t, f.user("view", "").stream(projectPage), "a server is not healthy")
}

func TestProjectFollowsPermissions(t *testing.T) {
	f := withProject(populated(t))

	editor := f.user("edit", "default")
	_, page := editor.get(projectPage)
	wantNoText(t, page, "data-action")

	h, err := object.ReadHistory(f.Consensus.Store(), object.ProjectHistoryKey("default"))
	if err != nil {
		t.Fatal(err)
	}
	h.Trial.Stuck = "the snapshot was lost"
	f.Put(h)
	_, page = editor.get(projectPage)
	wantText(t, page, `id="action-undo"`, "Closed", "default was down")
	wantNoText(t, page, "secret was down", "node n9")

	if code, _ := f.user("edit", "secret").get(projectPage); code != http.StatusForbidden {
		t.Errorf("another namespace's user gets status %d", code)
	}

	viewer := f.user("view", "")
	_, page = viewer.get(projectPage)
	wantNoText(t, page, "data-action")
	for _, do := range []string{"update", "undo-code", "undo-data"} {
		_, body := viewer.post("action", url.Values{"do": {do}, "ns": {"default"}})
		wantText(t, body, "permission denied")
	}
}

func TestOverviewFoldsSimilarEvents(t *testing.T) {
	f := populated(t)
	for _, name := range []string{"a", "b", "c"} {
		f.Put(&corev1.Event{
			ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: "default", UID: types.UID(name)}, LastTimestamp: metav1.Now(),
			InvolvedObject: corev1.ObjectReference{Kind: "PersistentVolumeClaim", Namespace: "default", Name: name},
			Type:           corev1.EventTypeNormal, Reason: "MirrorInSync",
		})
	}

	_, page := f.user("view", "").get("")
	events := section(page, "events")
	if strings.Count(events, "MirrorInSync") != 1 || strings.Count(events, "Unhealthy") != 2 {
		t.Errorf("want one row for the normal events, and one for each warning:\n%s", events)
	}
	wantText(t, events, "and 2 more")
}

func TestSecondRunIsNoUndo(t *testing.T) {
	f := withProject(populated(t))
	h, err := object.ReadHistory(f.Consensus.Store(), object.ProjectHistoryKey("default"))
	if err != nil {
		t.Fatal(err)
	}
	h.Trial.Phase = release.TrialRepeating
	h.Trial.Verdict = ""
	f.Put(h)

	_, page := f.user("edit", "default").get(projectPage)
	wantText(t, page, "Updating", "on the real data")
	wantNoText(t, page, "Undoing")
}
