package podspec

import (
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/schema"
)

// resizable lists the resources that can be changed on an existing Pod.
var resizable = []corev1.ResourceName{corev1.ResourceCPU, corev1.ResourceMemory}

// RestartsOnResize reports whether a container must be restarted to apply a change to a resource.
func RestartsOnResize(c *corev1.Container, name corev1.ResourceName) bool {
	return slices.Contains(c.ResizePolicy, corev1.ContainerResizePolicy{ResourceName: name, RestartPolicy: corev1.RestartContainer})
}

// resizePolicy validates the resize policy of a container of s.
func (p *specValidator) resizePolicy(s *corev1.PodSpec, c *corev1.Container, path string) {
	never := s.RestartPolicy == corev1.RestartPolicyNever || c.RestartPolicy != nil && *c.RestartPolicy == corev1.ContainerRestartPolicyNever
	for i, policy := range c.ResizePolicy {
		at := schema.Indexed(path, i)
		if !slices.Contains(resizable, policy.ResourceName) {
			p.Add(at+".resourceName", "%q: must be cpu or memory", schema.Clip(string(policy.ResourceName)))
			return
		}
		if slices.ContainsFunc(c.ResizePolicy[:i], func(o corev1.ContainerResizePolicy) bool { return o.ResourceName == policy.ResourceName }) {
			p.Add(at+".resourceName", "%q is listed twice", policy.ResourceName)
			return
		}
		switch {
		case policy.RestartPolicy == corev1.NotRequired:
		case policy.RestartPolicy != corev1.RestartContainer:
			p.Add(at+".restartPolicy", "%q: must be NotRequired or RestartContainer", schema.Clip(string(policy.RestartPolicy)))
		case never:
			p.Add(at+".restartPolicy", "must be NotRequired if restartPolicy is Never")
		}
	}
}

// CopyResize gives the containers of to the resources and resize policies of those of from, and
// shares their memory. It reports whether both specs have the same containers in the same order,
// and otherwise changes nothing.
func CopyResize(to, from *corev1.PodSpec) bool {
	same := func(a, b corev1.Container) bool { return a.Name == b.Name }
	if !slices.EqualFunc(to.InitContainers, from.InitContainers, same) || !slices.EqualFunc(to.Containers, from.Containers, same) {
		return false
	}
	source := slices.Concat(from.InitContainers, from.Containers)
	EachContainer(to, func(c *corev1.Container) {
		c.Resources = source[0].Resources
		c.ResizePolicy = source[0].ResizePolicy
		source = source[1:]
	})
	return true
}

// ValidateResize rejects the resizes that Kubernetes rejects. next has the containers of old.
func ValidateResize(p *schema.Problems, next *corev1.PodSpec, old *corev1.Pod) {
	const hint = "replace the Pod instead"
	if after, before := QOSClass(next), QOSClass(&old.Spec); after != before {
		p.Hint("spec", hint, "the resize would change the Pod's QoS class from %s to %s", before, after)
		return
	}
	check := func(c, before *corev1.Container, path string, fixed bool) {
		if !slices.Equal(c.ResizePolicy, before.ResizePolicy) {
			p.Hint(path+".resizePolicy", hint, "cannot be changed on an existing Pod")
		}
		path += ".resources"
		switch status := statusOf(old, c.Name); {
		case schema.SameJSON(c.Resources, before.Resources):
		case fixed:
			p.Hint(path, hint, "cannot be changed for an init container that is not a sidecar")
		case status != nil && status.State.Running != nil && status.Resources == nil:
			// Without them, the node could not tell the new resources from the allocated ones.
			p.Hint(path, "try again in a few seconds", "cannot be changed until the Pod's node has reported the current resources")
		default:
			validateResizedList(p, c.Resources.Requests, before.Resources.Requests, path+".requests")
			validateResizedList(p, c.Resources.Limits, before.Resources.Limits, path+".limits")
		}
	}
	for i := range next.InitContainers {
		c := &next.InitContainers[i]
		check(c, &old.Spec.InitContainers[i], schema.Indexed("spec.initContainers", i), !IsSidecar(c))
	}
	for i := range next.Containers {
		check(&next.Containers[i], &old.Spec.Containers[i], schema.Indexed("spec.containers", i), false)
	}
}

func validateResizedList(p *schema.Problems, next, old corev1.ResourceList, path string) {
	all := corev1.ResourceList{}
	maps.Copy(all, old)
	maps.Copy(all, next)
	for _, name := range slices.Sorted(maps.Keys(all)) {
		after, kept := next[name]
		before, existed := old[name]
		if !kept {
			p.Add(schema.Keyed(path, string(name)), "cannot be removed from an existing Pod")
		} else if !slices.Contains(resizable, name) && (!existed || after.Cmp(before) != 0) {
			p.Add(schema.Keyed(path, string(name)), "cannot be changed on an existing Pod; only cpu and memory can")
		}
	}
}

// statusOf returns the status of an init container or a regular container, or nil.
func statusOf(p *corev1.Pod, name string) *corev1.ContainerStatus {
	for _, list := range [][]corev1.ContainerStatus{p.Status.ContainerStatuses, p.Status.InitContainerStatuses} {
		for i := range list {
			if list[i].Name == name {
				return &list[i]
			}
		}
	}
	return nil
}

// MayBeResized reports whether a Pod's spec has changed since the Pod was created.
func MayBeResized(p *corev1.Pod) bool { return p.Generation > 1 }

// Allocated returns the spec of a Pod with the resources that its node has granted, according to
// the Pod's status. The caller must not modify the result.
func Allocated(p *corev1.Pod) *corev1.PodSpec {
	return withReported(p, func(r *corev1.ResourceRequirements, s *corev1.ContainerStatus) {
		r.Requests = s.AllocatedResources
		r.Limits = s.Resources.Limits
	})
}

// Reserved returns the spec of a Pod with the resources that the Pod is charged for. During a resize,
// those are the greater of the desired and the current ones. A resize that the node has found to
// be infeasible does not count. The caller must not modify the result.
func Reserved(p *corev1.Pod) *corev1.PodSpec {
	infeasible := slices.ContainsFunc(p.Status.Conditions, func(c corev1.PodCondition) bool {
		return c.Type == corev1.PodResizePending && c.Reason == corev1.PodReasonInfeasible && c.ObservedGeneration == p.Generation
	})
	return withReported(p, func(r *corev1.ResourceRequirements, s *corev1.ContainerStatus) {
		if infeasible {
			r.Requests = nil
			r.Limits = nil
		}
		r.Requests = greatest(r.Requests, s.AllocatedResources, s.Resources.Requests)
		r.Limits = greatest(r.Limits, s.Resources.Limits)
	})
}

// withReported returns a shallow copy of a Pod's spec in which replace has replaced the resources of
// the containers whose status has resources.
func withReported(p *corev1.Pod, replace func(*corev1.ResourceRequirements, *corev1.ContainerStatus)) *corev1.PodSpec {
	if !MayBeResized(p) {
		return &p.Spec
	}
	out := p.Spec
	out.InitContainers = slices.Clone(out.InitContainers)
	out.Containers = slices.Clone(out.Containers)
	EachContainer(&out, func(c *corev1.Container) {
		if s := statusOf(p, c.Name); s != nil && s.Resources != nil {
			replace(&c.Resources, s)
		}
	})
	return &out
}

// greatest returns the greatest amount of each resource in the lists.
func greatest(lists ...corev1.ResourceList) corev1.ResourceList {
	out := corev1.ResourceList{}
	for _, list := range lists {
		for name, amount := range list {
			if known, ok := out[name]; !ok || amount.Cmp(known) > 0 {
				out[name] = amount
			}
		}
	}
	return out
}
