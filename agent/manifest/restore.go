package manifest

import (
	"encoding/json"
	"fmt"
	"maps"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/agent/object/schema"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
)

// A Saved is an object that a person made, as a snapshot has it. Unlike a manifest
// it speaks of all fields: what others have set since is gone afterwards.
type Saved struct {
	Manifest
	Size  int        // in a transaction, about
	Begin *Beginning // of a Deployment that is made anew; nil: with the template that it has

	last string        // AnnotationApplied as it was: what the next manifest may take back
	was  object.Object // with its status
}

// A Beginning is the revision with which a Deployment begins, in place of one that never was complete.
type Beginning struct {
	Revision *object.Revision
	Asked    int64 // the number of the other
}

// Text continues "created".
func (b *Beginning) Text() string {
	return fmt.Sprintf(" with revision %d, which was complete last: revision %d was not when the snapshot was saved", b.Revision.Spec.Number, b.Asked)
}

// Was returns the object as the snapshot has it, with its status.
func (s *Saved) Was() object.Object { return s.was }

// FromSnapshot reads a row of a snapshot, of a Secret with its values in clear. It
// returns nil for what the cluster made by itself, and makes anew.
func FromSnapshot(row *state.Row) (*Saved, error) {
	kind, known := object.KindsByName[row.Key.Kind]
	if !known || !kind.Manifest || object.CopyOf(row) != "" {
		return nil, nil
	}
	obj, err := object.DecodeAny(row)
	if err != nil {
		return nil, err
	}
	if MadeAnew(obj) {
		return nil, nil
	}
	text, err := written(kind, obj, row)
	if err != nil {
		return nil, err
	}
	list, err := Parse("the snapshot", text, row.Key.Namespace)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", row.Key, err)
	}
	return &Saved{Manifest: list[0], Size: len(row.Body), last: obj.GetAnnotations()[object.AnnotationApplied], was: obj}, nil
}

// MadeAnew tells whether the cluster made an object by itself, or ends it: no snapshot puts it
// back.
func MadeAnew(obj object.Object) bool {
	v, is := obj.(*corev1.PersistentVolume)
	return len(obj.GetOwnerReferences()) > 0 || obj.GetDeletionTimestamp() != nil || is && !storage.ByHand(v)
}

// written is an object as a person would write it today: without what the cluster
// has made of it.
func written(kind *object.Kind, obj object.Object, row *state.Row) ([]byte, error) {
	var doc map[string]any
	if err := object.DecodeMap(row.Body, &doc); err != nil {
		return nil, fmt.Errorf("%s: %w", row.Key, err)
	}
	delete(doc, "status")
	doc["apiVersion"], doc["kind"] = kind.APIVersion, kind.Name
	meta := map[string]any{"name": obj.GetName()}
	if kind.Namespaced {
		meta["namespace"] = obj.GetNamespace()
	}
	if labels := obj.GetLabels(); len(labels) > 0 {
		meta["labels"] = labels
	}
	notes := maps.Clone(obj.GetAnnotations())
	maps.DeleteFunc(notes, func(key, _ string) bool { return object.IsClusterAnnotation(key) })
	if len(notes) > 0 {
		meta["annotations"] = notes
	}
	doc["metadata"] = meta
	if spec, ok := doc["spec"].(map[string]any); ok && kind.Name == object.KindPod {
		delete(spec, "nodeName") // the machine may be no more
	}
	return json.Marshal(doc)
}

// Create returns the object where there is none.
func (s *Saved) Create(uid string, now time.Time) (object.Object, error) {
	next, err := s.Manifest.Create(uid, now)
	if err != nil {
		return nil, err
	}
	if d, is := next.(*appsv1.Deployment); is && s.Begin != nil {
		template := s.Begin.Revision.Spec.Template.DeepCopy()
		delete(template.Labels, object.LabelTemplateHash)
		d.Spec.Template = *template
		object.SetCause(d, s.Begin.Revision.Annotations[object.AnnotationCause])
	}
	if s.Kind.RestoreStatus != nil {
		s.Kind.RestoreStatus(next, s.was)
	}
	s.mark(next, nil)
	return next, nil
}

// Update returns what the object in a row becomes, and whether that is Configured or
// Unchanged.
func (s *Saved) Update(row *state.Row) (object.Object, string, error) {
	old, err := object.DecodeAny(row)
	if err != nil {
		return nil, "", err
	}
	if err := s.meets(old); err != nil {
		return nil, "", err
	}
	object.Default(old) // a default that came later is no change
	next := s.copyOf()
	keepMeta(next, old)
	object.KeepStatus(next, old)
	switch next := next.(type) {
	case *corev1.Service:
		keepAddress(next, old.(*corev1.Service))
	case *corev1.PersistentVolumeClaim:
		keepVolume(next, old.(*corev1.PersistentVolumeClaim))
	}
	s.mark(next, old)
	var p schema.Problems
	object.ValidateUpdate(next, old, &p)
	object.Validate(next, &p)
	if len(p.List) > 0 {
		return nil, "", s.fail(p.List)
	}
	action, err := settle(next, old)
	return next, action, err
}

// keepAddress lets a Service that was made anew since have the address that it has.
func keepAddress(next, old *corev1.Service) {
	networking.KeepAllPorts(next, old)
	for _, s := range []*corev1.Service{next, old} {
		if s.Spec.Type == corev1.ServiceTypeExternalName || networking.Headless(s) {
			return
		}
	}
	if old.Spec.ClusterIP != "" {
		next.Spec.ClusterIP, next.Spec.ClusterIPs = old.Spec.ClusterIP, old.Spec.ClusterIPs
	}
}

// keepVolume leaves a claim that was made anew since the data that it has now.
func keepVolume(next, old *corev1.PersistentVolumeClaim) {
	if next.Spec.VolumeName == old.Spec.VolumeName || old.Spec.VolumeName == "" {
		return
	}
	size, has := next.Spec.Resources.Requests[corev1.ResourceStorage], old.Spec.Resources.Requests[corev1.ResourceStorage]
	old.Spec.DeepCopyInto(&next.Spec)
	if size.Cmp(has) > 0 {
		next.Spec.Resources.Requests[corev1.ResourceStorage] = size
	}
}

// OtherVolume says which volume a claim keeps that had another one in the snapshot, empty if it
// has the same.
func (s *Saved) OtherVolume(now object.Object) string {
	was, ok := s.Object.(*corev1.PersistentVolumeClaim)
	if !ok || was.Spec.VolumeName == "" {
		return ""
	}
	if has := now.(*corev1.PersistentVolumeClaim).Spec.VolumeName; has != was.Spec.VolumeName {
		return fmt.Sprintf("it keeps volume %s, with which it was made again; in the snapshot it had %s", has, was.Spec.VolumeName)
	}
	return ""
}

// mark writes what the last manifest named, and keeps what the cluster has written
// on old.
func (s *Saved) mark(next, old object.Object) {
	notes := maps.Clone(next.GetAnnotations())
	if notes == nil {
		notes = make(map[string]string)
	}
	if old != nil {
		for key, value := range old.GetAnnotations() {
			if object.IsClusterAnnotation(key) {
				notes[key] = value
			}
		}
	}
	delete(notes, object.AnnotationApplied)
	if s.last != "" {
		notes[object.AnnotationApplied] = s.last
	}
	if len(notes) == 0 {
		notes = nil
	}
	next.SetAnnotations(notes)
}
