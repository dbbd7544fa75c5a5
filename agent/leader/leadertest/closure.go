package leadertest

import (
	appsv1 "k8s.io/api/apps/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// ProjectLabels returns the labels of a service of the project in the default namespace.
func ProjectLabels(service string) map[string]string {
	return map[string]string{release.LabelProject: "default", release.LabelService: service}
}

// InProject makes a Deployment a service of that project.
func InProject(d *appsv1.Deployment) {
	d.Labels = ProjectLabels(d.Name)
	d.Spec.Template.Labels = ProjectLabels(d.Name)
}

// CloseProject stores a Closure for that project, without a trial.
func (w *World) CloseProject(claims ...string) (open func()) {
	w.T.Helper()
	closure := &release.Closure{ObjectMeta: projectMeta("closure"), Stage: release.StageClosed, Claims: claims}
	w.Put(closure)
	return func() { w.Delete(object.KeyOf(closure)) }
}

// MarkOnTrial makes object.OnTrial true for that project. It only sets the index of a History, so that
// the release controller has no trial to advance.
func (w *World) MarkOnTrial() (end func()) {
	w.T.Helper()
	h := &release.History{ObjectMeta: projectMeta("history"), Releases: []release.Release{{Number: 1, Outcome: release.Succeeded}}}
	op, err := object.Put(h, object.AnyVersion)
	if err != nil {
		w.T.Fatal(err)
	}

	op.GetPut().Index = append(op.GetPut().GetIndex(), release.IndexTrial)
	if _, err := w.Commit(w.Ctx, &logv1.Txn{Ops: []*logv1.Op{op}}); err != nil {
		w.T.Fatal(err)
	}
	return func() { w.Put(h) }
}

func projectMeta(uid types.UID) metav1.ObjectMeta {
	return metav1.ObjectMeta{Namespace: "default", Name: release.ProjectHistory, UID: uid}
}
