package storage

import (
	"encoding/json"
	"errors"
	"fmt"
	"reflect"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object/storage/backup"
)

// Before FormatVolumeState, these annotations hold the fields of VolumeState and VolumeAssignment
// as JSON. They are written until every node is upgraded, and read until the leader migrates them.
const (
	// On a PersistentVolume:
	AnnotationVolumeCopies      = "skein.dev/volume-copies"
	AnnotationVolumeMove        = "skein.dev/volume-move"
	AnnotationVolumePods        = "skein.dev/volume-pods"
	AnnotationVolumeQuarantined = "skein.dev/volume-asides"
	// On a Node:
	AnnotationNodeVolumes    = "skein.dev/volumes-here"
	AnnotationDeletedVolumes = "skein.dev/deleted-volumes"
)

// A legacyField ties an annotation to a field.
type legacyField struct {
	annotation string
	pointer    any
	empty      bool
}

func (s *VolumeState) legacyFields() []legacyField {
	return []legacyField{
		{AnnotationVolumeCopies, &s.Replicas, len(s.Replicas) == 0},
		{AnnotationVolumeMove, &s.Move, s.Move == nil},
		{AnnotationVolumePods, &s.Pods, len(s.Pods) == 0},
		{AnnotationVolumeQuarantined, &s.Quarantined, len(s.Quarantined) == 0},
		{backup.AnnotationStatus, &s.Backup, reflect.ValueOf(s.Backup).IsZero()},
	}
}

func (a *VolumeAssignment) legacyFields() []legacyField {
	return []legacyField{
		{AnnotationNodeVolumes, &a.Volumes, a.Volumes == nil},
		{AnnotationDeletedVolumes, &a.Deleted, len(a.Deleted) == 0},
	}
}

// ReadAnnotations fills s from the annotations of a PersistentVolume.
func (s *VolumeState) ReadAnnotations(v *corev1.PersistentVolume) error {
	return readLegacy(&v.ObjectMeta, s.legacyFields())
}

// WriteAnnotations stores the fields of s that older builds support in the annotations of a
// PersistentVolume. An empty s removes the annotations.
func (s *VolumeState) WriteAnnotations(v *corev1.PersistentVolume) error {
	return writeLegacy(&v.ObjectMeta, s.legacyFields())
}

// ReadAnnotations fills a from the annotations of a Node.
func (a *VolumeAssignment) ReadAnnotations(n *corev1.Node) error {
	return readLegacy(&n.ObjectMeta, a.legacyFields())
}

// WriteAnnotations stores a in the annotations of a Node. An empty a removes the annotations.
func (a *VolumeAssignment) WriteAnnotations(n *corev1.Node) error {
	return writeLegacy(&n.ObjectMeta, a.legacyFields())
}

func readLegacy(meta *metav1.ObjectMeta, fields []legacyField) error {
	var errs []error
	for _, f := range fields {
		if text := meta.Annotations[f.annotation]; text != "" {
			if err := json.Unmarshal([]byte(text), f.pointer); err != nil {
				errs = append(errs, fmt.Errorf("read annotation %s of %s: %w", f.annotation, meta.Name, err))
			}
		}
	}
	return errors.Join(errs...)
}

func writeLegacy(meta *metav1.ObjectMeta, fields []legacyField) error {
	for _, f := range fields {
		if f.empty {
			delete(meta.Annotations, f.annotation)
			continue
		}
		body, err := json.Marshal(f.pointer)
		if err != nil {
			return err
		}
		metav1.SetMetaDataAnnotation(meta, f.annotation, string(body))
	}
	return nil
}
