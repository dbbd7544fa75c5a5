package manifest

import (
	"encoding/json"
	"fmt"
	"maps"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/apps"
	"github.com/skein-dev/skein/agent/object/autoscaling"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/agent/object/ownership"
	"github.com/skein-dev/skein/agent/object/podsecurity"
	"github.com/skein-dev/skein/agent/object/schema"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
)

// Saved is a user-created object from a snapshot. Unlike a manifest, it specifies every field, so
// restoring it discards changes made after the snapshot.
type Saved struct {
	Manifest
	Size  int            // approximate size in a transaction
	Start *StartRevision // revision that a recreated Deployment starts with, or nil

	// Owners and Dependents are the related objects of the same restore.
	Owners, Dependents []*Saved

	lastApplied string        // saved AnnotationApplied: keys that the next manifest may remove
	original    object.Object // includes status
}

// A StartRevision is the last complete revision of a Deployment. A restored Deployment starts with
// this revision if the rollout of its latest revision never completed. Without a StartRevision, the
// Deployment starts with its own template.
type StartRevision struct {
	Revision  *object.Revision
	Requested int64 // number of the incomplete revision
}

// Text returns the text that follows "created" in the result line.
func (b *StartRevision) Text() string {
	return fmt.Sprintf(" with revision %d, the last complete one; revision %d was incomplete when the snapshot was saved", b.Revision.Spec.Number, b.Requested)
}

// Original returns the object as stored in the snapshot, including its status.
func (s *Saved) Original() object.Object { return s.original }

// FromSnapshot parses a snapshot row. Secret values must already be decrypted. It returns nil for
// objects that the cluster generates and will recreate.
func FromSnapshot(row *state.Row) (*Saved, error) {
	kind, known := object.KindNamed(row.Key.Kind)
	if !known || !kind.Manifest || object.CopyOf(row) != "" {
		return nil, nil
	}
	obj, err := object.DecodeAny(row)
	if err != nil {
		return nil, err
	}
	if SkipRestore(obj) {
		return nil, nil
	}
	if s := (&Saved{Manifest: Manifest{Kind: *object.KindOf(obj), Object: obj}, Size: len(row.Body), original: obj}); s.IsExtension() {
		return s, nil
	}
	text, err := toManifest(&kind, obj, row)
	if err != nil {
		return nil, err
	}
	list, err := Parse("the snapshot", text, row.Key.Namespace)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", row.Key, err)
	}
	if ns, ok := obj.(*corev1.Namespace); ok { // the admission of the namespace's workloads depends on it
		podsecurity.SetActive(list[0].Object.(*corev1.Namespace), podsecurity.IsActive(ns))
	}
	return &Saved{Manifest: list[0], Size: len(row.Body), lastApplied: obj.GetAnnotations()[object.AnnotationApplied], original: obj}, nil
}

// SkipRestore reports whether obj is never restored from a snapshot, because the cluster generated
// it or is deleting it.
func SkipRestore(obj object.Object) bool {
	if object.KindOf(obj).Name == object.KindLease || obj.GetAnnotations()[core.AnnotationUnused] != "" {
		return true
	}
	v, ok := obj.(*corev1.PersistentVolume)
	return object.Generated(obj) || obj.GetDeletionTimestamp() != nil || ok && !storage.IsManual(v)
}

// toManifest returns obj as a manifest, without the fields that the cluster sets.
func toManifest(kind *object.Kind, obj object.Object, row *state.Row) ([]byte, error) {
	var doc map[string]any
	if err := object.DecodeMap(row.Body, &doc); err != nil {
		return nil, fmt.Errorf("%s: %w", row.Key, err)
	}
	delete(doc, "status")
	doc["apiVersion"] = kind.APIVersion
	doc["kind"] = kind.Name
	meta := map[string]any{"name": obj.GetName()}
	if kind.Namespaced {
		meta["namespace"] = obj.GetNamespace()
	}
	if labels := obj.GetLabels(); len(labels) > 0 {
		meta["labels"] = labels
	}
	annotations := maps.Clone(obj.GetAnnotations())
	maps.DeleteFunc(annotations, func(key, _ string) bool { return object.IsClusterAnnotation(key) })
	if len(annotations) > 0 {
		meta["annotations"] = annotations
	}
	doc["metadata"] = meta
	if spec, ok := doc["spec"].(map[string]any); ok && kind.Name == object.KindPod {
		delete(spec, "nodeName")            // the node may no longer exist
		delete(spec, "ephemeralContainers") // they run only once
	}
	if spec, ok := doc["spec"].(map[string]any); ok && autoscaling.Asleep(obj) {
		spec["replicas"] = 1 // without its annotation, it would be off
	}
	return json.Marshal(doc)
}

// Create returns the object to create if it does not exist.
func (s *Saved) Create(uid string, now time.Time) (object.Object, error) {
	if s.IsExtension() {
		return s.createExtension(uid, now), nil
	}
	next, err := s.Manifest.Create(uid, now)
	if err != nil {
		return nil, err
	}
	if d, ok := next.(*appsv1.Deployment); ok && s.Start != nil {
		template := s.Start.Revision.Spec.Template.DeepCopy()
		delete(template.Labels, object.LabelTemplateHash)
		d.Spec.Template = *template
		object.SetCause(d, s.Start.Revision.Annotations[object.AnnotationCause])
	}
	if s.Kind.RestoreStatus != nil {
		s.Kind.RestoreStatus(next, s.original)
	}
	if ownership.HasKubernetesManager(s.original) { // otherwise Helm's next upgrade would conflict with the restore
		next.SetManagedFields(s.original.GetManagedFields())
	}
	next.SetFinalizers(s.original.GetFinalizers())
	s.restoreAnnotations(next, nil)
	return next, nil
}

// Update returns the restored form of the object in row, and either Configured or Unchanged.
func (s *Saved) Update(row *state.Row) (object.Object, string, error) {
	old, err := object.DecodeAny(row)
	if err != nil {
		return nil, "", err
	}
	if err := s.CheckPreconditions(old); err != nil {
		return nil, "", err
	}
	if s.IsExtension() {
		return s.updateExtension(old)
	}
	if s.Kind.Name == object.KindPod && metav1.GetControllerOf(old) != nil {
		return old, Unchanged, nil // a Pod is immutable, and its controller decides when to replace it
	}
	object.Default(old) // a newly introduced default is not a change
	next := s.copyObject()
	inheritMeta(next, old) // including the owners, whose saved UIDs may be out of date
	object.KeepStatus(next, old)
	switch next := next.(type) {
	case *corev1.Pod:
		next.Spec.EphemeralContainers = old.(*corev1.Pod).Spec.EphemeralContainers
	case *corev1.Service:
		keepAddress(next, old.(*corev1.Service))
	case *corev1.PersistentVolumeClaim:
		keepVolume(next, old.(*corev1.PersistentVolumeClaim))
	}
	s.restoreAnnotations(next, old)
	var p schema.Problems
	object.ValidateUpdate(next, old, &p)
	object.Validate(next, &p)
	if len(p.List) > 0 {
		return nil, "", s.fail(p.List)
	}
	action, err := finishUpdate(next, old)
	if action == Configured && !ownership.HasKubernetesManager(old) {
		err = ownership.Declare(next, s.declares)
	}
	return next, action, err
}

// keepAddress preserves the current address of a Service that was recreated after the snapshot.
func keepAddress(next, old *corev1.Service) {
	networking.KeepAllPorts(next, old)
	for _, s := range []*corev1.Service{next, old} {
		if s.Spec.Type == corev1.ServiceTypeExternalName || networking.Headless(s) {
			return
		}
	}
	if old.Spec.ClusterIP != "" {
		next.Spec.ClusterIP = old.Spec.ClusterIP
		next.Spec.ClusterIPs = old.Spec.ClusterIPs
	}
}

// keepVolume preserves the current volume of a claim that was recreated after the snapshot, so that
// the claim keeps its data.
func keepVolume(next, old *corev1.PersistentVolumeClaim) {
	if next.Spec.VolumeName == old.Spec.VolumeName || old.Spec.VolumeName == "" {
		return
	}
	size := next.Spec.Resources.Requests[corev1.ResourceStorage]
	current := old.Spec.Resources.Requests[corev1.ResourceStorage]
	old.Spec.DeepCopyInto(&next.Spec)
	if size.Cmp(current) > 0 {
		next.Spec.Resources.Requests[corev1.ResourceStorage] = size
	}
}

// OtherVolume returns a message if the live claim is bound to a different volume than it was in the
// snapshot. Otherwise it returns "".
func (s *Saved) OtherVolume(live object.Object) string {
	saved, ok := s.Object.(*corev1.PersistentVolumeClaim)
	if !ok || saved.Spec.VolumeName == "" {
		return ""
	}
	if current := live.(*corev1.PersistentVolumeClaim).Spec.VolumeName; current != saved.Spec.VolumeName {
		return fmt.Sprintf("the claim was recreated and keeps its current volume %s; the snapshot refers to volume %s", current, saved.Spec.VolumeName)
	}
	return ""
}

// restoreAnnotations restores AnnotationApplied and keeps the other cluster annotations of old.
// A new object gets the saved annotations that record who created it.
func (s *Saved) restoreAnnotations(next, old object.Object) {
	annotations := maps.Clone(next.GetAnnotations())
	if annotations == nil {
		annotations = make(map[string]string)
	}
	if old != nil {
		for key, value := range old.GetAnnotations() {
			if object.IsClusterAnnotation(key) {
				annotations[key] = value
			}
		}
	} else {
		for _, key := range []string{apps.AnnotationOperated, apps.AnnotationKubernetesRollout, networking.AnnotationUserDefined} {
			if value := s.original.GetAnnotations()[key]; value != "" {
				annotations[key] = value
			}
		}
	}
	delete(annotations, object.AnnotationApplied)
	if s.lastApplied != "" {
		annotations[object.AnnotationApplied] = s.lastApplied
	}
	if len(annotations) == 0 {
		annotations = nil
	}
	next.SetAnnotations(annotations)
}
