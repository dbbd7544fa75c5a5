package podspec

import (
	"cmp"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/schema"
)

// maxEphemeralContainers limits the growth of a Pod, because ephemeral containers cannot be removed.
const maxEphemeralContainers = 64

// AsContainer returns the fields that an ephemeral container shares with other containers. The
// result points into e.
func AsContainer(e *corev1.EphemeralContainer) *corev1.Container {
	return (*corev1.Container)(&e.EphemeralContainerCommon)
}

// EphemeralContainers returns shallow copies of a Pod's ephemeral containers.
func EphemeralContainers(s *corev1.PodSpec) (out []corev1.Container) {
	for i := range s.EphemeralContainers {
		out = append(out, *AsContainer(&s.EphemeralContainers[i]))
	}
	return out
}

// EphemeralContainer returns the named ephemeral container, or nil.
func EphemeralContainer(s *corev1.PodSpec, name string) *corev1.EphemeralContainer {
	for i := range s.EphemeralContainers {
		if s.EphemeralContainers[i].Name == name {
			return &s.EphemeralContainers[i]
		}
	}
	return nil
}

// ContainerNames returns the names of a Pod's init, regular and ephemeral containers.
func ContainerNames(s *corev1.PodSpec) (names []string) {
	EachContainer(s, func(c *corev1.Container) { names = append(names, c.Name) })
	for i := range s.EphemeralContainers {
		names = append(names, s.EphemeralContainers[i].Name)
	}
	return names
}

// defaultEphemeralContainers sets all of Kubernetes' defaults. No template hash depends on them.
func defaultEphemeralContainers(s *corev1.PodSpec) {
	for i := range s.EphemeralContainers {
		c := AsContainer(&s.EphemeralContainers[i])
		defaultContainer(c)
		c.TerminationMessagePath = cmp.Or(c.TerminationMessagePath, corev1.TerminationMessagePathDefault)
		c.TerminationMessagePolicy = cmp.Or(c.TerminationMessagePolicy, corev1.TerminationMessageReadFile)
	}
}

func (p *specValidator) ephemeralContainers(s *corev1.PodSpec, path string) {
	if len(s.EphemeralContainers) == 0 {
		return
	}
	if len(s.EphemeralContainers) > maxEphemeralContainers {
		p.Hint(path, "replace the Pod; ephemeral containers cannot be removed", "must have at most %d entries", maxEphemeralContainers)
		return
	}
	volumes := map[string]bool{}
	for i := range s.Volumes {
		volumes[s.Volumes[i].Name] = true
	}
	names := ContainerNames(s)
	regular := len(s.InitContainers) + len(s.Containers)
	targets := map[string]bool{}
	for _, name := range names[:regular] {
		targets[name] = true
	}
	for i := range s.EphemeralContainers {
		e := &s.EphemeralContainers[i]
		at := schema.Indexed(path, i)
		c := AsContainer(e)
		if c.Name != "" && slices.Contains(names[:regular+i], c.Name) {
			p.Add(at+".name", "duplicate container name %q", schema.Clip(c.Name))
		}
		if target := e.TargetContainerName; target != "" && !targets[target] {
			p.Hint(at+".targetContainerName", nearestHint(target, targets), "the Pod has no container %q", schema.Clip(target))
		}
		if !p.ephemeralFields(c, at) {
			continue
		}
		p.container(c, at)
		p.nonRoot(s, c, at)
		p.mounts(c.VolumeMounts, at+".volumeMounts", volumes)
	}
}

// ephemeralFields rejects the fields that only other containers may have. It reports whether c has
// none of them.
func (p *specValidator) ephemeralFields(c *corev1.Container, path string) bool {
	set := map[string]bool{
		"ports": len(c.Ports) > 0, "resources": len(c.Resources.Limits)+len(c.Resources.Requests) > 0, "resizePolicy": len(c.ResizePolicy) > 0,
		"restartPolicy": c.RestartPolicy != nil, "restartPolicyRules": len(c.RestartPolicyRules) > 0, "lifecycle": c.Lifecycle != nil,
		"startupProbe": c.StartupProbe != nil, "readinessProbe": c.ReadinessProbe != nil, "livenessProbe": c.LivenessProbe != nil,
	}
	for i := range c.VolumeMounts {
		at := schema.Indexed("volumeMounts", i)
		set[at+".subPath"] = c.VolumeMounts[i].SubPath != ""
		set[at+".subPathExpr"] = c.VolumeMounts[i].SubPathExpr != ""
	}
	maps.DeleteFunc(set, func(_ string, isSet bool) bool { return !isSet })
	for _, name := range slices.Sorted(maps.Keys(set)) {
		p.Add(path+"."+name, "not allowed on an ephemeral container")
	}
	return len(set) == 0
}

// ValidateEphemeralUpdate rejects every change to a Pod's ephemeral containers but an addition.
func ValidateEphemeralUpdate(p *schema.Problems, next, old *corev1.PodSpec) {
	const path, hint = "spec.ephemeralContainers", "add another one instead"
	for i := range old.EphemeralContainers {
		before := &old.EphemeralContainers[i]
		if after := EphemeralContainer(next, before.Name); after == nil {
			p.Add(path, "the ephemeral container %q cannot be removed", before.Name)
		} else if !schema.SameJSON(after, before) {
			p.Hint(path, hint, "the ephemeral container %q cannot be changed", before.Name)
		}
	}
}
