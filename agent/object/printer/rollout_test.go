package printer

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/apps"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/objecttest"
	"github.com/skein-dev/skein/consensus/state"
)

// rolledBack returns a Deployment whose second revision failed, and the rows of both revisions.
func rolledBack(t *testing.T) (*appsv1.Deployment, []*state.Row) {
	t.Helper()
	d, err := object.Decode[appsv1.Deployment](deploymentRow(t))
	if err != nil {
		t.Fatal(err)
	}
	text, err := json.Marshal(object.RollbackTarget{Wanted: "hash1", Revision: "web-hash0", By: object.ByRollback})
	if err != nil {
		t.Fatal(err)
	}
	d.Annotations[object.AnnotationRollbackTarget] = string(text)
	d.Status.Conditions = []appsv1.DeploymentCondition{{
		Type: appsv1.DeploymentProgressing, Status: "False", Reason: object.ReasonRolledBack, LastTransitionTime: objecttest.Before(time.Minute),
		Message: "revision 2 was rolled back to revision 1: pod web-x, container web is not ready",
	}}
	rows := revisionRows(t)
	for i, row := range rows {
		r, err := object.Decode[object.Revision](row)
		if err != nil {
			t.Fatal(err)
		}
		r.Labels = map[string]string{object.LabelTemplateHash: []string{"hash0", "hash1"}[i]}
		r.Status.Healthy = &metav1.Time{Time: objecttest.Now.Add(-time.Hour)}
		if i == 1 {
			r.Status.Healthy = nil
			r.Status.Failure = &object.RevisionFailure{
				Time: objecttest.Before(time.Minute), Reason: "Unready", Message: "container web is not ready", Pod: "web-x", Node: "n1", Container: "web",
				Output: []string{"starting", "no database"}, Probe: []string{"GET http://10.64.0.2:8080/: 500 Internal Server Error: no database"},
			}
		}
		rows[i] = objecttest.Row(t, r, 7)
	}
	return d, rows
}

func TestDescribeRollback(t *testing.T) {
	d, rows := rolledBack(t)
	text, err := Describe(objecttest.Row(t, d, 9), Related{Revisions: rows}, objecttest.Now)
	if err != nil {
		t.Fatal(err)
	}
	objecttest.Golden(t, "describe/deployment-rolledback.txt", text)
	if text, err = Describe(rows[1], Related{}, objecttest.Now); err != nil {
		t.Fatal(err)
	}
	objecttest.Golden(t, "describe/revision-failed.txt", text)
}

func TestRollbackHoldsUntilNewerRevision(t *testing.T) {
	d, rows := rolledBack(t)
	newer := &object.Revision{ObjectMeta: objecttest.Meta("web-hash2", time.Second), Spec: object.RevisionSpec{Number: 3}}
	for name, tt := range map[string]struct {
		rows            []*state.Row
		current, former string
	}{
		"after the rollback":   {rows, "web-hash0", ""},
		"after a new template": {append(rows, objecttest.Row(t, newer, 8)), "web-hash2", "web-hash0"},
		"old revision deleted": {rows[1:], "web-hash1", ""},
	} {
		r, err := object.NewRollout(d, tt.rows)
		if err != nil {
			t.Fatal(err)
		}
		former := ""
		if good := r.LastGood(); good != nil {
			former = good.Name
		}
		if r.Current().Name != tt.current || former != tt.former {
			t.Errorf("%s: current = %s, previous good = %q; want %s and %q", name, r.Current().Name, former, tt.current, tt.former)
		}
	}
}

func TestRolloutState(t *testing.T) {
	d, _ := rolledBack(t)
	for reason, want := range map[string]string{
		object.ReasonComplete: "Complete", object.ReasonProgressDeadline: "Stuck", object.ReasonRevFailed: "Failed", object.ReasonRollingBack: "RollingBack",
		object.ReasonRolledBack: "RolledBack", object.ReasonCanary: "Canary", object.ReasonPaused: "Paused", "RevisionUpdated": "Updating",
	} {
		d.Status.Conditions[0].Reason = reason
		if got := apps.RolloutState(d); got != want {
			t.Errorf("state for %s = %s, want %s", reason, got, want)
		}
	}
	d.Generation++
	if got := apps.RolloutState(d); got != "Updating" {
		t.Errorf("state before the leader observes the change = %s, want Updating", got)
	}
}

func TestMissingConfigOverridesOlderRollback(t *testing.T) {
	d, rows := rolledBack(t)
	const why = `cannot create a new revision: ConfigMap "c1" is missing`
	d.Status.UpdatedReplicas = 0
	d.Status.Conditions = append(d.Status.Conditions, appsv1.DeploymentCondition{Type: object.ConfigMissing, Status: "True", Reason: "NotFound", Message: why})
	if got := apps.RolloutText(d); got != "stuck: "+why || apps.RolloutState(d) != "Stuck" {
		t.Errorf("state %s, text %q; want Stuck with the reason", apps.RolloutState(d), got)
	}
	rollout, err := object.NewRollout(d, rows)
	if err != nil {
		t.Fatal(err)
	}
	explanation := ExplainDeployment(d, DeploymentFacts{Revisions: rollout.Revisions}, objecttest.Now)
	if first := explanation.Findings[0].Title; first != "The rollout is stuck: "+why {
		t.Errorf("first finding has title %q, want one that reports the missing ConfigMap", first)
	}
	if text := explanation.String(); strings.Contains(text, "rolled back") || !strings.Contains(text, "Revision 2 failed: ") {
		t.Errorf("want revision 2 reported as an earlier failure:\n%s", text)
	}
	d.Status.UpdatedReplicas = kind.Deref(d.Spec.Replicas)
	if got := apps.MissingConfig(d); got != "" {
		t.Errorf("missing config = %q, want none when all Pods are up to date", got)
	}
}

func TestRolloutTextIncludesBlocker(t *testing.T) {
	d, _ := rolledBack(t)
	delete(d.Annotations, object.AnnotationRollbackTarget)
	d.Status.Conditions[0].Reason = "RevisionUpdated"
	d.Status.Conditions[0].Status = "True"
	for _, message := range []string{"1 of 3 available", "1 of 3 available; pod web-x: container web cannot start: no such file"} {
		d.Status.Conditions[0].Message = message
		if got := apps.RolloutText(d); !strings.HasPrefix(got, "rolling out: ") || !strings.HasSuffix(got, "; "+message) {
			t.Errorf("RolloutText with the message %q = %q, want a progress line that ends with the message", message, got)
		}
	}
}
