package compose

import (
	"encoding/json"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
)

// An object is a decoded JSON or YAML mapping.
type object = map[string]any

// App returns the value of the object's app label, or "". The value is the name of the workload
// that the object belongs to.
func (o Object) App() string {
	app, _ := nestedObject(o.Fields, "metadata", "labels")["app"].(string)
	return app
}

// Name returns the name of the object.
func (o Object) Name() string {
	name, _ := nestedObject(o.Fields, "metadata")["name"].(string)
	return name
}

// ref returns the object's kind and name, such as deployment/web.
func (o Object) ref() string {
	kind, _ := o.Fields["kind"].(string)
	return strings.ToLower(kind) + "/" + o.Name()
}

// Mounts returns the Secrets, ConfigMaps and claims that a workload mounts, in the form KIND/NAME
// that Document.Object uses.
func (o Object) Mounts() []string { return mountedObjects(o.podSpec().Volumes) }

// podSpec decodes the Pod spec of a workload. For other objects, the result is empty.
func (o Object) podSpec() *corev1.PodSpec {
	spec := &corev1.PodSpec{}
	if fields := nestedObject(o.Template(), "spec"); fields != nil {
		// The converter or the server has encoded the fields from this type.
		text, _ := json.Marshal(fields)
		_ = json.Unmarshal(text, spec)
	}
	return spec
}

// mountedObjects is like [Object.Mounts] for the volumes of a Pod.
func mountedObjects(volumes []corev1.Volume) (refs []string) {
	for i := range volumes {
		switch v := &volumes[i]; {
		case v.Secret != nil:
			refs = append(refs, "secret/"+v.Secret.SecretName)
		case v.ConfigMap != nil:
			refs = append(refs, "configmap/"+v.ConfigMap.Name)
		case v.PersistentVolumeClaim != nil:
			refs = append(refs, "persistentvolumeclaim/"+v.PersistentVolumeClaim.ClaimName)
		}
	}
	return refs
}

// claimsByVolume returns the names of a Pod's claims by the names of their volumes.
func claimsByVolume(spec *corev1.PodSpec) map[string]string {
	claims := map[string]string{}
	for i := range spec.Volumes {
		if v := &spec.Volumes[i]; v.PersistentVolumeClaim != nil {
			claims[v.Name] = v.PersistentVolumeClaim.ClaimName
		}
	}
	return claims
}

// containersOf returns the containers of a Pod, followed by its init containers.
func containersOf(spec *corev1.PodSpec) (all []*corev1.Container) {
	for _, list := range [][]corev1.Container{spec.Containers, spec.InitContainers} {
		for i := range list {
			all = append(all, &list[i])
		}
	}
	return all
}

// mountsOf returns the mounts of all containers of a Pod.
func mountsOf(spec *corev1.PodSpec) (all []*corev1.VolumeMount) {
	for _, container := range containersOf(spec) {
		for i := range container.VolumeMounts {
			all = append(all, &container.VolumeMounts[i])
		}
	}
	return all
}

// mountedData returns the sorted contents of the files that a workload mounts from Secrets and
// ConfigMaps. The result does not depend on the names of those objects, or on file modes and
// owners.
func (c *converter) mountedData(workload *draft) []string {
	var out []string
	mounts := mountedObjects(workload.template.Spec.Volumes)
	for _, d := range c.drafts {
		if slices.Contains(mounts, d.ref()) {
			out = slices.AppendSeq(out, maps.Values(d.encode().fileData()))
		}
	}
	slices.Sort(out)
	return out
}

// nestedObject returns the object at a path within value, or nil.
func nestedObject(value any, path ...string) object {
	current, _ := value.(object)
	for _, name := range path {
		current, _ = current[name].(object)
	}
	return current
}
