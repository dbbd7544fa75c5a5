package podspec

import (
	"maps"
	"reflect"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/skein-dev/skein/agent/object/schema"
)

// Some published manifests request huge pages or cloud disks. No node provides these features, so
// such a Pod stays pending, as it would in a Kubernetes cluster that lacks them. The same is true of
// devices (nvidia.com/gpu), unless a Node has them as an extended resource.

// nodeResources are the resources that nodes provide.
var nodeResources = []corev1.ResourceName{corev1.ResourceCPU, corev1.ResourceMemory, corev1.ResourceEphemeralStorage}

// Unavailable returns the devices and volume types that a Pod spec requests and that skein does not
// provide. It includes the extended resources.
func Unavailable(s *corev1.PodSpec) (out []string) {
	devices := map[string]bool{}
	for _, list := range [][]corev1.Container{s.InitContainers, s.Containers} {
		for i := range list {
			r := &list[i].Resources
			for _, amounts := range []corev1.ResourceList{r.Limits, r.Requests} {
				for name, n := range amounts {
					if !n.IsZero() && !slices.Contains(nodeResources, name) {
						devices[string(name)] = true
					}
				}
			}
		}
	}
	out = slices.Sorted(maps.Keys(devices))
	for i := range s.Volumes {
		for _, source := range VolumeSources(&s.Volumes[i].VolumeSource) {
			if text := source + " volumes"; slices.Contains(remoteVolumes, source) && !slices.Contains(out, text) {
				out = append(out, text)
			}
		}
	}
	return out
}

// Impossible returns the part of [Unavailable] that no node can have.
func Impossible(s *corev1.PodSpec) []string {
	return slices.DeleteFunc(Unavailable(s), func(name string) bool { return IsExtended(corev1.ResourceName(name)) })
}

// remoteVolumes are the volume sources that need a driver to attach. Kubernetes no longer has
// built-in drivers for any of them.
var remoteVolumes = []string{
	"awsElasticBlockStore", "azureDisk", "azureFile", "cephfs", "cinder", "csi", "flexVolume", "flocker", "gcePersistentDisk", "gitRepo",
	"glusterfs", "photonPersistentDisk", "portworxVolume", "quobyte", "rbd", "scaleIO", "storageos", "vsphereVolume",
}

// VolumeSources returns the names of the sources set in a volume. A valid volume has exactly one.
func VolumeSources(v *corev1.VolumeSource) (out []string) {
	value := reflect.ValueOf(v).Elem()
	for i := range value.NumField() {
		if !value.Field(i).IsNil() {
			name, _, _ := strings.Cut(value.Type().Field(i).Tag.Get("json"), ",")
			out = append(out, name)
		}
	}
	return out
}

// devices validates a container's resources other than CPU, memory and ephemeral storage.
func (p *specValidator) devices(r *corev1.ResourceRequirements, path string) {
	const hint = "nodes provide cpu, memory and ephemeral-storage; device names look like example.com/gpu"
	for _, name := range slices.Sorted(maps.Keys(r.Requests)) {
		at := schema.Keyed(path+".requests", string(name))
		n := r.Requests[name]
		if _, limited := r.Limits[name]; limited {
			at = schema.Keyed(path+".limits", string(name))
		}
		pages := strings.HasPrefix(string(name), corev1.ResourceHugePagesPrefix)
		switch domain, _, named := strings.Cut(string(name), "/"); {
		case slices.Contains(nodeResources, name):
			continue
		case !pages && (!named || strings.HasPrefix(domain, "requests.")):
			p.Hint(at, hint, "%q is not a valid resource name", schema.Clip(string(name)))
			continue
		case n.Sign() < 0, !pages && n.MilliValue()%1000 != 0:
			p.Add(at, "%s: must be a whole number", n.String())
		}
		p.Each(at, string(name), validation.IsQualifiedName(string(name)))
		if limit, limited := r.Limits[name]; !limited || limit.Cmp(n) != 0 {
			p.Hint(at, "set it only under limits", "a device's request must equal its limit")
		}
	}
}
