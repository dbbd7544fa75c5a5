package store

import (
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/quota"
	"github.com/skein-dev/skein/consensus/state"
)

// listWithSet returns the objects of a kind in a namespace as they will be after set is applied,
// sorted by name.
func listWithSet[T any](s *Store, set []manifest.Manifest, kind, namespace string) (out []*T, err error) {
	given := map[state.Key]bool{}
	for i := range set {
		if obj, ok := any(set[i].Object).(*T); ok && set[i].Key().Namespace == namespace {
			out = append(out, obj)
			given[set[i].Key()] = true
		}
	}
	for _, row := range s.state().List(kind, namespace, "") {
		if given[row.Key] {
			continue
		}
		obj, err := object.Decode[T](row)
		if err != nil {
			return nil, err
		}
		out = append(out, obj)
	}
	name := func(obj *T) string { return any(obj).(object.Object).GetName() }
	slices.SortFunc(out, func(a, b *T) int { return strings.Compare(name(a), name(b)) })
	return out, nil
}

// setLimits applies the defaults of the namespace's LimitRanges to a new Pod.
func (s *Store) setLimits(obj object.Object, set []manifest.Manifest) error {
	p, ok := obj.(*corev1.Pod)
	if !ok {
		return nil
	}
	ranges, err := listWithSet[corev1.LimitRange](s, set, object.KindLimitRange, p.Namespace)
	if err == nil {
		quota.SetLimits(p, ranges)
	}
	return err
}

// checkLimits rejects new Pods, and new or resized claims, that violate a LimitRange.
func (s *Store) checkLimits(obj object.Object, before *state.Row, set []manifest.Manifest) error {
	var field string
	var violation func([]*corev1.LimitRange) string
	switch o := obj.(type) {
	case *corev1.Pod:
		if before != nil {
			return nil
		}
		field = "spec.containers"
		violation = func(r []*corev1.LimitRange) string { return quota.ForbidPod(o.Namespace, &o.Spec, r) }
	case *corev1.PersistentVolumeClaim:
		if before != nil {
			old, err := object.Decode[corev1.PersistentVolumeClaim](before)
			if err != nil || old.Spec.Resources.Requests.Storage().Cmp(*o.Spec.Resources.Requests.Storage()) == 0 {
				return err
			}
		}
		field = "spec.resources.requests.storage"
		violation = func(r []*corev1.LimitRange) string { return quota.ForbidClaim(o, r) }
	default:
		return nil
	}
	ranges, err := listWithSet[corev1.LimitRange](s, set, object.KindLimitRange, obj.GetNamespace())
	if err != nil {
		return err
	}
	if reason := violation(ranges); reason != "" {
		return withField(field, errorf(Forbidden, "change the resource requests or limits, or ask a user with the admin role to change the LimitRange",
			"%s/%s: %s; nothing was changed", object.KindOf(obj).Singular, obj.GetName(), reason))
	}
	return nil
}

// podFromTemplate returns the Pod that a template produces, with LimitRange defaults applied.
func podFromTemplate(namespace string, template *corev1.PodSpec, ranges []*corev1.LimitRange) *corev1.Pod {
	p := &corev1.Pod{Spec: *template.DeepCopy()}
	p.Namespace = namespace
	quota.SetLimits(p, ranges)
	return p
}

// warnLimitRange warns about a LimitRange's effect on containers that specify no resources, and
// about workloads that can no longer start Pods.
func (s *Store) warnLimitRange(set *changeSet, i int) (out []string, err error) {
	r, ok := set.out.Objects[i].(*corev1.LimitRange)
	if !ok || set.out.Results[i].Action == manifest.Unchanged {
		return nil, nil
	}
	prefix := "limitrange/" + r.Name + ": "
	for j := range r.Spec.Limits {
		l := &r.Spec.Limits[j]
		for _, name := range []corev1.ResourceName{corev1.ResourceCPU, corev1.ResourceMemory, corev1.ResourceEphemeralStorage} {
			maxQty, bounded := l.Max[name]
			if request, given := l.DefaultRequest[name]; bounded && given && request.Cmp(maxQty) == 0 {
				out = append(out, fmt.Sprintf("%sa container that does not specify %s will request the maximum (%s), so nodes will fill up "+
					"quickly; set a lower default and defaultRequest", prefix, name, maxQty.String()))
			}
		}
	}
	plain := podFromTemplate(r.Namespace, &corev1.PodSpec{Containers: []corev1.Container{{Name: "NAME"}}}, []*corev1.LimitRange{r})
	if reason := quota.ForbidPod(r.Namespace, &plain.Spec, []*corev1.LimitRange{r}); reason != "" {
		out = append(out, prefix+"containers that specify no resources will be rejected: "+reason)
	}
	blocked, err := s.warnBlockedWorkloads(set, r)
	return append(out, blocked...), err
}

// warnBlockedWorkloads warns about workloads whose new Pods would violate a LimitRange. Workloads
// in the set are skipped because they get their own warning.
func (s *Store) warnBlockedWorkloads(set *changeSet, r *corev1.LimitRange) (out []string, err error) {
	const maxListed = 5
	ranges := []*corev1.LimitRange{r}
	count := 0
	for _, k := range object.Kinds() {
		if k.PodTemplate == nil || !k.Manifest || k.Name == object.KindPod {
			continue
		}
		for _, row := range s.state().List(k.Name, r.Namespace, "") {
			obj, err := object.DecodeAny(row)
			if err != nil {
				return nil, err
			}
			template, _ := object.PodTemplateOf(obj)
			reason := quota.ForbidPod(r.Namespace, &podFromTemplate(r.Namespace, template.Spec, ranges).Spec, ranges)
			if reason == "" || set.contains(row.Key) || object.Generated(obj) {
				continue
			}

			count++
			if count <= maxListed {
				out = append(out, k.Singular+"/"+row.Key.Name+": new Pods will not start: "+reason)
			}
		}
	}
	if count > maxListed {
		out = append(out, fmt.Sprintf("and %d more workloads", count-maxListed))
	}
	return out, nil
}
