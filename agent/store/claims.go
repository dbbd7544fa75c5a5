package store

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/apps"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// deleteClaims gives up the claims of a StatefulSet that is deleted, if it asks for that.
func (s *Store) deleteClaims(owner *state.Row) ([]*logv1.Op, error) {
	if owner.Key.Kind != object.KindStatefulSet {
		return nil, nil
	}
	set, err := object.Decode[appsv1.StatefulSet](owner)
	if err != nil || !apps.DeletesClaims(set) {
		return nil, err
	}
	var out []*logv1.Op
	for _, row := range s.state().List(object.KindPersistentVolumeClaim, set.Namespace, "") {
		if _, ours := apps.OrdinalOfClaim(set, row.Key.Name); !ours {
			continue
		}
		ops, err := object.DiscardClaim(s.state().Get, row, s.cfg.Now())
		if err != nil {
			return nil, err
		}
		out = append(out, ops...)
	}
	return out, nil
}

// tellOldData says which data of before a new StatefulSet or claim takes up, and how to begin without.
func (s *Store) tellOldData(all *applySet, i int) ([]string, error) {
	if row, there := s.state().Get(all.out.Results[i].Key); there {
		was, err := object.DecodeAny(row)
		if err != nil {
			return nil, err
		}
		return s.tellScaledData(was, all.out.Objects[i])
	}
	switch obj := all.out.Objects[i].(type) {
	case *appsv1.StatefulSet:
		return s.takenUp(obj, 0, "")
	case *corev1.PersistentVolumeClaim:
		key := object.KeyOf(obj)
		v, err := s.volumeFor(key)
		if v == nil || err != nil || obj.Spec.VolumeName != "" {
			return nil, err
		}
		if stock, err := s.stock(all.out.Objects); err != nil || stock.SkipsRetained(obj) {
			return nil, err
		}
		return []string{fmt.Sprintf("persistentvolumeclaim/%s takes up the data of the deleted claim of that name, %s; to begin empty: \"skein volume rm %s%s\", and apply again",
			key.Name, storage.LastUsedText(v, s.cfg.Now()), key.Name, option(key.Namespace))}, nil
	}
	return nil, nil
}

// tellScaledData says which data of before the Pods take up by which a StatefulSet grows.
func (s *Store) tellScaledData(was, next object.Object) ([]string, error) {
	old, is := was.(*appsv1.StatefulSet)
	set, still := next.(*appsv1.StatefulSet)
	if !is || !still || *set.Spec.Replicas <= *old.Spec.Replicas {
		return nil, nil
	}
	return s.takenUp(set, int(*old.Spec.Replicas), fmt.Sprintf(" --replicas %d", *old.Spec.Replicas))
}

// takenUp says which data the Pods of a StatefulSet take up, from the nth on. back are the options
// of "skein scale" that take these Pods away again; empty: they go with the StatefulSet.
func (s *Store) takenUp(set *appsv1.StatefulSet, from int, back string) ([]string, error) {
	const most = 5
	start := 0
	if set.Spec.Ordinals != nil {
		start = int(set.Spec.Ordinals.Start)
	}
	var claims []string
	var newest *corev1.PersistentVolume
	lastUsed := func(v *corev1.PersistentVolume) time.Time {
		if at, unused := storage.VolumeLastUsed(v); unused {
			return at
		}
		return s.cfg.Now()
	}
	for ordinal := start + from; ordinal < start+int(*set.Spec.Replicas); ordinal++ {
		for i := range set.Spec.VolumeClaimTemplates {
			name := apps.ClaimName(set.Spec.VolumeClaimTemplates[i].Name, fmt.Sprint(set.Name, "-", ordinal))
			v, err := s.volumeFor(state.Key{Kind: object.KindPersistentVolumeClaim, Namespace: set.Namespace, Name: name})
			if err != nil {
				return nil, err
			}
			if v == nil || v.Annotations[storage.AnnotationVolumeNew] != "" {
				continue
			}
			claims = append(claims, name)
			if newest == nil || lastUsed(v).After(lastUsed(newest)) {
				newest = v
			}
		}
	}
	if len(claims) == 0 {
		return nil, nil
	}
	named := strings.Join(claims[:min(most, len(claims))], ", ")
	if more := len(claims) - most; more > 0 {
		named += fmt.Sprintf(" and %d more", more)
	}
	space := option(set.Namespace)
	undo := fmt.Sprintf("\"skein delete sts/%s%s\"", set.Name, space)
	if back != "" {
		undo = fmt.Sprintf("\"skein scale sts/%s%s%s\"", set.Name, back, space)
	}
	return []string{fmt.Sprintf("statefulset/%s takes up %s, %s; to begin empty: %s, \"skein volume rm %s%s\", and again",
		set.Name, named, storage.LastUsedText(newest, s.cfg.Now()), undo, strings.Join(claims, " "), space)}, nil
}

// volumeFor returns the volume whose data a claim has, or gets when it is made; nil if it begins empty.
func (s *Store) volumeFor(claim state.Key) (*corev1.PersistentVolume, error) {
	name := ""
	if row, there := s.state().Get(claim); there {
		c, err := object.Decode[corev1.PersistentVolumeClaim](row)
		if err != nil {
			return nil, err
		}
		name = c.Spec.VolumeName
	}
	var kept []*corev1.PersistentVolume
	for _, row := range s.state().List(object.KindPersistentVolume, "", "") {
		v, err := object.Decode[corev1.PersistentVolume](row)
		if err != nil {
			return nil, err
		}
		ref := v.Spec.ClaimRef
		switch {
		case ref == nil || ref.Namespace != claim.Namespace || ref.Name != claim.Name || v.DeletionTimestamp != nil:
		case v.Name == name:
			return v, nil
		case name == "" && !storage.Discarded(v):
			kept = append(kept, v)
		}
	}
	if len(kept) == 0 {
		return nil, nil
	}
	return slices.MaxFunc(kept, func(a, b *corev1.PersistentVolume) int {
		return cmp.Compare(a.Annotations[storage.AnnotationKeptUntil], b.Annotations[storage.AnnotationKeptUntil])
	}), nil
}

// option is how a command names a namespace that is not the default.
func option(namespace string) string {
	if namespace == DefaultNamespace {
		return ""
	}
	return " -n " + namespace
}

// tellImageFiles names what a Pod has no claim of, though it is to begin with the files of the image.
func (*Store) tellImageFiles(all *applySet, i int) ([]string, error) {
	obj := all.out.Objects[i]
	template, makes := object.PodTemplateOf(obj)
	if !makes {
		return nil, nil
	}
	var claims []string
	if set, is := obj.(*appsv1.StatefulSet); is {
		for i := range set.Spec.VolumeClaimTemplates {
			claims = append(claims, set.Spec.VolumeClaimTemplates[i].Name)
		}
	}
	for i := range template.Spec.Volumes {
		switch v := &template.Spec.Volumes[i]; {
		case v.PersistentVolumeClaim != nil:
			claims = append(claims, v.Name, v.PersistentVolumeClaim.ClaimName)
		case v.Ephemeral != nil:
			claims = append(claims, v.Name)
		}
	}
	var out []string
	for _, name := range storage.ImageFiles(template.Meta.Annotations) {
		if !slices.Contains(claims, name) {
			out = append(out, fmt.Sprintf("%s %q: the annotation %s names %q, and its Pods have no such claim", object.KindOf(obj).Singular, obj.GetName(), storage.AnnotationImageFiles, name))
		}
	}
	return out, nil
}
