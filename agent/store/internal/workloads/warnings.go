package workloads

import (
	"fmt"
	"slices"
	"strings"
	"sync"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/quota"
	"github.com/skein-dev/skein/agent/store/internal/lookup"
	"github.com/skein-dev/skein/agent/store/internal/request"
)

// WarnCreated returns the kind-specific warnings for a new object.
func (ru *Rules) WarnCreated(set *request.Set, i int) ([]string, error) {
	obj := set.Out.Objects[i]
	kind := object.KindOf(obj)
	if kind.WarnOnCreate == nil || set.Out.Results[i].Action != manifest.Created {
		return nil, nil
	}
	var earlier []*corev1.Event
	for _, row := range ru.Rows().List(object.KindEvent, obj.GetNamespace(), "") {
		if !strings.HasPrefix(row.Key.Name, obj.GetName()+".") {
			continue
		}
		e, err := object.Decode[corev1.Event](row)
		if err != nil {
			return nil, err
		}
		if ref := &e.InvolvedObject; ref.Kind == kind.Name && ref.Name == obj.GetName() {
			earlier = append(earlier, e)
		}
	}
	return kind.WarnOnCreate(obj, earlier), nil
}

// WarnReplaced returns the kind-specific warnings for a changed object.
func (ru *Rules) WarnReplaced(set *request.Set, i int) ([]string, error) {
	return ru.changeWarnings(set.Out.Objects[i])
}

// changeWarnings returns the kind-specific warnings for replacing the stored object with next.
func (ru *Rules) changeWarnings(next object.Object) ([]string, error) {
	warn := object.KindOf(next).WarnOnUpdate
	if warn == nil {
		return nil, nil
	}
	row, exists := ru.Rows().Get(object.KeyOf(next))
	if !exists {
		return nil, nil
	}
	old, err := object.DecodeAny(row)
	if err != nil {
		return nil, err
	}
	return warn(next, old, ru.Now())
}

// NodeLabels returns an iterator over the labels of all nodes. The nodes are read once, on first
// use.
func (ru *Rules) NodeLabels() podspec.NodeLabels {
	read := sync.OnceValue(func() (all []map[string]string) {
		for _, n := range lookup.ReadableNodes(ru.Rows()) {
			all = append(all, n.Labels)
		}
		return all
	})
	return func(yield func(map[string]string) bool) { slices.Values(read())(yield) }
}

// WarnIneffectiveSpec warns about the settings of a Pod spec that cannot have the intended effect.
func WarnIneffectiveSpec(spec *corev1.PodSpec, nodes podspec.NodeLabels) []string {
	return slices.Concat(podspec.MisspelledLabels(spec, nodes), podspec.MissingTopology(spec, nodes),
		warnMillibytes(spec), warnRepeatedEntries(spec), warnUnusablePullSecrets(spec))
}

// warnMillibytes warns about requests such as "memory: 256m", where "m" means millibytes. Limits
// with such values are rejected by validation.
func warnMillibytes(spec *corev1.PodSpec) (out []string) {
	all := slices.Concat(spec.InitContainers, spec.Containers)
	for i := range all {
		for _, name := range []corev1.ResourceName{corev1.ResourceMemory, corev1.ResourceEphemeralStorage} {
			if q := all[i].Resources.Requests[name]; q.Cmp(podspec.MinMemory) < 0 && strings.HasSuffix(q.String(), "m") {
				out = append(out, fmt.Sprintf("container %s requests %s of %s: %s", all[i].Name, q.String(), name, podspec.BytesHint(q)))
			}
		}
	}
	return out
}

// WarnBlockedPods warns if an object's Pods cannot start in the namespace's current state: they
// violate a LimitRange, omit a resource that a quota limits, or name a missing PriorityClass.
func (ru *Rules) WarnBlockedPods(set *request.Set, i int) ([]string, error) {
	if set.Out.Results[i].Action == manifest.Unchanged {
		return nil, nil
	}
	return ru.blockedPodWarnings(set.Out.Objects[i], set.Manifests)
}

func (ru *Rules) blockedPodWarnings(obj object.Object, set []manifest.Manifest) (out []string, err error) {
	template, hasTemplate := object.PodTemplateOf(obj)
	if !hasTemplate {
		return nil, nil
	}
	namespace := obj.GetNamespace()
	name := object.KindOf(obj).Singular + "/" + obj.GetName()
	prefix := name + ": its Pods will not start: "
	if template.Path == "" {
		prefix = name + ": the Pod will not start: "
	}
	ranges, err := lookup.ListWithSet[corev1.LimitRange](ru.Rows(), set, object.KindLimitRange, namespace)
	if err != nil {
		return nil, err
	}
	spec := &lookup.PodFromTemplate(namespace, template.Spec, ranges).Spec
	if reason := quota.ForbidPod(namespace, spec, ranges); reason != "" {
		out = append(out, prefix+reason)
	}
	quotas, err := lookup.ListWithSet[corev1.ResourceQuota](ru.Rows(), set, object.KindResourceQuota, namespace)
	if err != nil {
		return nil, err
	}
	usage := quota.PodUsage(spec)
	for _, q := range quotas {
		bounds := quota.ForPods(q)
		if reason := bounds.Missing(namespace, usage); reason != "" {
			out = append(out, prefix+reason)
		}
	}
	if absent := ru.absentFeatures(spec); len(absent) > 0 {
		out = append(out, prefix+"no node has "+strings.Join(absent, " or ")+"; remove the request from the spec to run without that resource")
	}
	if missing := ru.missingClass(spec, set); missing != "" {
		out = append(out, prefix+missing)
	}
	if template.Path != "" { // a Pod has already passed this check
		if err := applyRuntimeClass(ru.Rows(), spec, set); err != nil {
			out = append(out, prefix+err.Error())
		}
	}
	return out, nil
}
