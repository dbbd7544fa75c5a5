package manifest

import (
	"encoding/json"
	"fmt"
	"reflect"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/quota"
	"github.com/skein-dev/skein/agent/object/schema"
)

// Subresources that each change a part of a Pod's spec that is otherwise immutable.
const (
	SubresourceEphemeralContainers = "ephemeralcontainers"
	SubresourceResize              = "resize"
)

// pathEphemeralContainers is the field that only SubresourceEphemeralContainers sets.
const pathEphemeralContainers = "spec.ephemeralContainers"

// IsPodSubresource reports whether a subresource changes a part of a Pod's spec.
func IsPodSubresource(name string) bool {
	return name == SubresourceEphemeralContainers || name == SubresourceResize
}

// ThroughSubresource returns a copy of old with the changes of requested that a Pod subresource
// makes. As in Kubernetes, other changes are ignored.
func ThroughSubresource(subresource string, requested, old *corev1.Pod) (*corev1.Pod, error) {
	next := old.DeepCopy()
	spec := requested.Spec.DeepCopy()
	next.ManagedFields = requested.ManagedFields
	if subresource == SubresourceEphemeralContainers {
		next.Spec.EphemeralContainers = spec.EphemeralContainers
	} else if !podspec.CopyResize(&next.Spec, spec) {
		return nil, (&Complete{object: old}).fail([]schema.Problem{{Path: "spec.containers", Msg: "a resize cannot add, remove, rename or reorder containers"}})
	}
	return next, nil
}

// replacePodPart implements Replace for a Pod subresource.
func (c *Complete) replacePodPart(old *corev1.Pod) (object.Object, string, error) {
	next, err := ThroughSubresource(c.subresource, c.object.(*corev1.Pod), old)
	if err != nil {
		return nil, "", err
	}
	object.Default(next)
	var p schema.Problems
	if c.subresource == SubresourceResize {
		podspec.ValidateResize(&p, &next.Spec, old)
		quota.ForgetChangedLimits(next, old)
	} else {
		podspec.ValidateEphemeralUpdate(&p, &next.Spec, &old.Spec)
	}

	p.List = append(p.List, newProblems(next, old)...)
	if len(p.List) > 0 {
		return nil, "", c.fail(p.List)
	}
	action, err := finishUpdate(next, old)
	return next, action, err
}

// applyContainerRules checks the containers that a Pod subresource writes against the field rules
// of regular containers.
func (c *Complete) applyContainerRules() error {
	spec := &c.object.(*corev1.Pod).Spec
	lists := map[string][]corev1.Container{pathEphemeralContainers: podspec.EphemeralContainers(spec)}
	if c.subresource == SubresourceResize {
		resources := func(list []corev1.Container) (out []corev1.Container) {
			for i := range list {
				out = append(out, corev1.Container{Resources: corev1.ResourceRequirements{Claims: list[i].Resources.Claims}})
			}
			return out
		}
		lists = map[string][]corev1.Container{"spec.initContainers": resources(spec.InitContainers), "spec.containers": resources(spec.Containers)}
	}
	d := decoder{stored: true, lines: map[string]int{}}
	rules := object.Schemas()[object.KindPod].Child("spec").Child("containers")
	for path, list := range lists {
		for i := range list {
			body, err := json.Marshal(&list[i])
			if err != nil {
				return fmt.Errorf("encode %s: %w", c.Key(), err)
			}
			docs, err := readJSON(body)
			if err != nil {
				return &Error{Object: title(c.object), Msg: err.Error()}
			}
			d.value(docs[0], reflect.TypeFor[corev1.Container](), rules, schema.Indexed(path, i))
		}
	}
	c.warnings = d.warnings
	return c.fail(d.List)
}

// refuseEphemeralContainers rejects a new Pod that has ephemeral containers.
func refuseEphemeralContainers(obj object.Object, p *schema.Problems) {
	if pod, ok := obj.(*corev1.Pod); ok && len(pod.Spec.EphemeralContainers) > 0 {
		p.Hint(pathEphemeralContainers, `add one to the running Pod with "kubectl debug"`, "cannot be set on a new Pod")
	}
}
