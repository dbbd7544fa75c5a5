package store

import (
	"maps"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/store/internal/request"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/project/hostpaths"
)

// annotationUploaded lists local directories of a Compose project. The CLI needs it only for a
// warning, so it is dropped if the writer may not change the namespace.
const annotationUploaded = "compose.skein.dev/uploaded"

// marksProjectOnly reports whether m requests nothing new for the existing namespace in row, except
// perhaps to mark it as a Compose project, and the writer may deploy to that namespace but not
// change it. Many manifests and every converted Compose file include their namespace. The marker
// and the lists of host paths affect only the namespace's own Pods, claims and backups.
func marksProjectOnly(by Writer, m *manifest.Manifest, row *state.Row) bool {
	ns, ok := m.Object.(*corev1.Namespace)
	if !ok || len(ns.Finalizers)+len(ns.OwnerReferences) > 0 ||
		request.CheckApply(by, row.Key, true) == nil || by.Check(authz.Action("create", "apps", "deployments").In(ns.Name, "")) != nil {
		return false
	}
	old, err := object.Decode[corev1.Namespace](row)
	if err != nil {
		return false // the merge reports the error
	}
	annotations := maps.Clone(ns.Annotations)
	delete(annotations, object.AnnotationProject)
	for _, key := range hostpaths.NamespaceAnnotations() {
		delete(annotations, key)
	}
	delete(annotations, annotationUploaded)
	return includes(old.Labels, ns.Labels) && includes(old.Annotations, annotations)
}

func includes(all, some map[string]string) bool {
	for key, value := range some {
		if current, ok := all[key]; !ok || current != value {
			return false
		}
	}
	return true
}

// markProject sets the marker of m on the namespace. Unlike a merge, it removes no setting that an
// administrator's manifest has set.
func markProject(w *request.Write, m *manifest.Manifest) error {
	next := w.Old.(*corev1.Namespace).DeepCopy()
	w.Next = next

	annotations := maps.Clone(m.Object.GetAnnotations())
	delete(annotations, annotationUploaded)
	dropPathLists(next, m)
	for key, value := range annotations {
		metav1.SetMetaDataAnnotation(&next.ObjectMeta, key, value)
	}
	if maps.Equal(next.Annotations, w.Old.GetAnnotations()) {
		return nil
	}

	w.SetNext(next, manifest.Configured)
	_, _, err := m.Update(w.Before) // validates the annotation's size
	return err
}

// dropPathLists removes the lists of host paths from a namespace that the Compose file of m does not have,
// and reports whether there were any. A merge would keep those that markProject has set.
func dropPathLists(ns object.Object, m *manifest.Manifest) (dropped bool) {
	desired, ok := m.Object.(*corev1.Namespace)
	if !ok || !object.IsProject(desired) {
		return false
	}

	for _, key := range hostpaths.NamespaceAnnotations() {
		if _, had := ns.GetAnnotations()[key]; had && desired.Annotations[key] == "" {
			delete(ns.GetAnnotations(), key)
			dropped = true
		}
	}
	return dropped
}
