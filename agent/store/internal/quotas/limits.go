package quotas

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/quota"
	"github.com/skein-dev/skein/agent/store/internal/lookup"
	"github.com/skein-dev/skein/agent/store/internal/reject"
	"github.com/skein-dev/skein/agent/store/internal/request"
	"github.com/skein-dev/skein/consensus/state"
)

// SetLimits applies the defaults of the namespace's LimitRanges to a new Pod.
func (ru *Rules) SetLimits(obj object.Object, set []manifest.Manifest) error {
	p, ok := obj.(*corev1.Pod)
	if !ok {
		return nil
	}
	ranges, err := lookup.ListWithSet[corev1.LimitRange](ru.Rows(), set, object.KindLimitRange, p.Namespace)
	if err == nil {
		quota.SetLimits(p, ranges)
	}
	return err
}

// CheckLimits rejects new Pods, and new or resized claims, that violate a LimitRange.
func (ru *Rules) CheckLimits(obj object.Object, before *state.Row, set []manifest.Manifest) error {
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
	ranges, err := lookup.ListWithSet[corev1.LimitRange](ru.Rows(), set, object.KindLimitRange, obj.GetNamespace())
	if err != nil {
		return err
	}
	if reason := violation(ranges); reason != "" {
		return reject.WithField(field, reject.Errorf(reject.Forbidden, "change the resource requests or limits, or ask a user with the admin role to change the LimitRange",
			"%s/%s: %s; nothing was changed", object.KindOf(obj).Singular, obj.GetName(), reason))
	}
	return nil
}

// WarnLimitRange warns about a LimitRange's effect on containers that specify no resources, and
// about workloads that can no longer start Pods.
func (ru *Rules) WarnLimitRange(set *request.Set, i int) (out []string, err error) {
	r, ok := set.Out.Objects[i].(*corev1.LimitRange)
	if !ok || set.Out.Results[i].Action == manifest.Unchanged {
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
	plain := lookup.PodFromTemplate(r.Namespace, &corev1.PodSpec{Containers: []corev1.Container{{Name: "NAME"}}}, []*corev1.LimitRange{r})
	if reason := quota.ForbidPod(r.Namespace, &plain.Spec, []*corev1.LimitRange{r}); reason != "" {
		out = append(out, prefix+"containers that specify no resources will be rejected: "+reason)
	}
	blocked, err := ru.warnBlockedWorkloads(set, r)
	return append(out, blocked...), err
}

// warnBlockedWorkloads warns about workloads whose new Pods would violate a LimitRange. Workloads
// in the set are skipped because they get their own warning.
func (ru *Rules) warnBlockedWorkloads(set *request.Set, r *corev1.LimitRange) (out []string, err error) {
	const maxListed = 5
	ranges := []*corev1.LimitRange{r}
	count := 0
	for _, k := range object.Kinds() {
		if k.PodTemplate == nil || !k.Manifest || k.Name == object.KindPod {
			continue
		}
		for _, row := range ru.Rows().List(k.Name, r.Namespace, "") {
			obj, err := object.DecodeAny(row)
			if err != nil {
				return nil, err
			}
			template, _ := object.PodTemplateOf(obj)
			reason := quota.ForbidPod(r.Namespace, &lookup.PodFromTemplate(r.Namespace, template.Spec, ranges).Spec, ranges)
			if reason == "" || set.Contains(row.Key) || object.Generated(obj) {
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
