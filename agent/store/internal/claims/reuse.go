package claims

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
	"github.com/skein-dev/skein/agent/store/internal/describe"
	"github.com/skein-dev/skein/agent/store/internal/lookup"
	"github.com/skein-dev/skein/agent/store/internal/request"
	"github.com/skein-dev/skein/consensus/state"
)

// WarnReusedData warns if a StatefulSet or claim will reuse existing data, and explains how to
// start empty.
func (ru *Rules) WarnReusedData(all *request.Set, i int) ([]string, error) {
	if row, exists := ru.Rows().Get(all.Out.Results[i].Key); exists {
		prev, err := object.DecodeAny(row)
		if err != nil {
			return nil, err
		}
		return ru.warnScaleUpData(prev, all.Out.Objects[i])
	}
	switch obj := all.Out.Objects[i].(type) {
	case *appsv1.StatefulSet:
		return ru.reusedDataWarnings(obj, 0, "")
	case *corev1.PersistentVolumeClaim:
		key := object.KeyOf(obj)
		v, err := ru.volumeFor(key)
		if v == nil || err != nil || obj.Spec.VolumeName != "" {
			return nil, err
		}
		inventory, err := lookup.StorageInventory(ru.Rows(), all.Out.Objects)
		if err != nil || inventory.SkipsRetained(obj) {
			return nil, err
		}
		out := []string{fmt.Sprintf("persistentvolumeclaim/%s reuses the data of a deleted claim with the same name, %s; to "+
			"start empty, stop its Pods, run \"skein volume rm %s%s\" and apply again",
			key.Name, storage.LastUsedText(v, ru.Now()), key.Name, describe.NamespaceFlag(key.Namespace))}
		if inventory.Mirrors(obj) && !storage.OwnershipOf(v).Mirrored {
			out = append(out, fmt.Sprintf(`persistentvolumeclaim/%s is not mirrored, because that data is in a directory; convert it with "skein volume mirror %[1]s%s"`,
				key.Name, describe.NamespaceFlag(key.Namespace)))
		}
		return out, nil
	}
	return nil, nil
}

// warnScaleUpData warns if the Pods added by scaling up a StatefulSet will reuse existing data.
func (ru *Rules) warnScaleUpData(prev, next object.Object) ([]string, error) {
	old, ok := prev.(*appsv1.StatefulSet)
	set, nextOK := next.(*appsv1.StatefulSet)
	if !ok || !nextOK || *set.Spec.Replicas <= *old.Spec.Replicas {
		return nil, nil
	}
	return ru.reusedDataWarnings(set, int(*old.Spec.Replicas), fmt.Sprintf(" --replicas %d", *old.Spec.Replicas))
}

// reusedDataWarnings warns about existing data that a StatefulSet's Pods will reuse, starting with
// the Pod at index from. scaleFlags holds the "skein scale" flags that remove those Pods again. If
// scaleFlags is empty, the warning suggests deleting the StatefulSet instead.
func (ru *Rules) reusedDataWarnings(set *appsv1.StatefulSet, from int, scaleFlags string) ([]string, error) {
	const maxListed = 5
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
		return ru.Now()
	}
	for ordinal := start + from; ordinal < start+int(*set.Spec.Replicas); ordinal++ {
		for i := range set.Spec.VolumeClaimTemplates {
			name := apps.ClaimName(set.Spec.VolumeClaimTemplates[i].Name, fmt.Sprint(set.Name, "-", ordinal))
			v, err := ru.volumeFor(state.Key{Kind: object.KindPersistentVolumeClaim, Namespace: set.Namespace, Name: name})
			if err != nil {
				return nil, err
			}
			if v == nil || storage.OwnershipOf(v).New {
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
	list := strings.Join(claims[:min(maxListed, len(claims))], ", ")
	if more := len(claims) - maxListed; more > 0 {
		list += fmt.Sprintf(" and %d more", more)
	}
	nsFlag := describe.NamespaceFlag(set.Namespace)
	undo := fmt.Sprintf("\"skein delete sts/%s%s\"", set.Name, nsFlag)
	if scaleFlags != "" {
		undo = fmt.Sprintf("\"skein scale sts/%s%s%s\"", set.Name, scaleFlags, nsFlag)
	}
	return []string{fmt.Sprintf(`statefulset/%s reuses the data of %s, %s; to start empty, run %s and "skein volume rm %s%s", then try again`,
		set.Name, list, storage.LastUsedText(newest, ru.Now()), undo, strings.Join(claims, " "), nsFlag)}, nil
}

// volumeFor returns the volume that a claim is bound to, or would be bound to when created. It
// returns nil if the claim would start empty. The caller must not modify the result.
func (ru *Rules) volumeFor(claim state.Key) (*corev1.PersistentVolume, error) {
	name := ""
	if row, exists := ru.Rows().Get(claim); exists {
		c, err := object.Decode[corev1.PersistentVolumeClaim](row)
		if err != nil {
			return nil, err
		}
		name = c.Spec.VolumeName
	}
	var retained []*corev1.PersistentVolume
	for _, row := range ru.Rows().List(object.KindPersistentVolume, "", "") {
		v, err := object.Shared[corev1.PersistentVolume](row)
		if err != nil {
			return nil, err
		}
		ref := v.Spec.ClaimRef
		switch {
		case ref == nil || ref.Namespace != claim.Namespace || ref.Name != claim.Name || v.DeletionTimestamp != nil:
		case v.Name == name:
			return v, nil
		case name == "" && !storage.Discarded(v):
			retained = append(retained, v)
		}
	}
	if len(retained) == 0 {
		return nil, nil
	}
	return slices.MaxFunc(retained, func(a, b *corev1.PersistentVolume) int {
		return cmp.Compare(a.Annotations[storage.AnnotationKeptUntil], b.Annotations[storage.AnnotationKeptUntil])
	}), nil
}

// WarnImageFiles warns if the image-files annotation names a claim that the Pods do not have.
func (ru *Rules) WarnImageFiles(all *request.Set, i int) ([]string, error) {
	obj := all.Out.Objects[i]
	template, hasTemplate := object.PodTemplateOf(obj)
	if !hasTemplate {
		return nil, nil
	}
	var claims []string
	if set, ok := obj.(*appsv1.StatefulSet); ok {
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
			out = append(out, fmt.Sprintf("%s %q: annotation %s refers to %q, but the Pod template uses no claim with that name", object.KindOf(obj).Singular, obj.GetName(), storage.AnnotationImageFiles, name))
		}
	}
	return out, nil
}
