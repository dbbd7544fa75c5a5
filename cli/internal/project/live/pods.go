package live

import (
	"context"
	"encoding/json"
	"fmt"
	"path"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/resource"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A Templated is any workload whose Pod template is spec.template.
type Templated struct {
	metav1.ObjectMeta `json:"metadata"`
	Spec              struct{ Template corev1.PodTemplateSpec }
}

// TemplateOf returns the Pod template of a service's workload.
func TemplateOf(o compose.Object) (*corev1.PodTemplateSpec, error) {
	var template corev1.PodTemplateSpec
	data, err := json.Marshal(o.Template())
	if err == nil {
		err = json.Unmarshal(data, &template)
	}
	if err != nil {
		return nil, fmt.Errorf("read the mounts of %s: %w", o.Service, err)
	}
	return &template, nil
}

// Mount is a volume mount of a Pod.
type Mount struct {
	Container, Target, SubPath string
	Volume, Claim, HostPath    string
	ReadOnly                   bool
}

// Mounts returns the mounts of all containers, including init containers.
func Mounts(pod *corev1.PodSpec) []Mount {
	var out []Mount
	for _, c := range slices.Concat(pod.Containers, pod.InitContainers) {
		for _, m := range c.VolumeMounts {
			i := slices.IndexFunc(pod.Volumes, func(v corev1.Volume) bool { return v.Name == m.Name })
			if i < 0 {
				continue
			}

			mount := Mount{Container: c.Name, Target: path.Clean(m.MountPath), SubPath: m.SubPath, ReadOnly: m.ReadOnly, Volume: m.Name}
			if claim := pod.Volumes[i].PersistentVolumeClaim; claim != nil {
				mount.Claim = claim.ClaimName
			}
			if host := pod.Volumes[i].HostPath; host != nil {
				mount.HostPath = host.Path
			}
			out = append(out, mount)
		}
	}
	return out
}

// WritesData reports whether a container can write to a claim or a host path.
func WritesData(pod *corev1.Pod) bool {
	return slices.ContainsFunc(Mounts(&pod.Spec), func(m Mount) bool { return !m.ReadOnly && m.Claim+m.HostPath != "" })
}

// IsFinished reports whether a Pod has succeeded or failed.
func IsFinished(pod corev1.Pod) bool {
	return pod.Status.Phase == corev1.PodSucceeded || pod.Status.Phase == corev1.PodFailed
}

// StatusOf returns the status of a container or an init container, or nil.
func StatusOf(pod *corev1.Pod, container string) *corev1.ContainerStatus {
	for _, status := range slices.Concat(pod.Status.ContainerStatuses, pod.Status.InitContainerStatuses) {
		if status.Name == container {
			return &status
		}
	}
	return nil
}

// Runs reports whether a container is running, and its Pod is not terminating.
func Runs(pod *corev1.Pod, container string) bool {
	status := StatusOf(pod, container)
	return status != nil && status.State.Running != nil && pod.DeletionTimestamp == nil
}

// PodRef returns the reference to a Pod.
func PodRef(pod *corev1.Pod) *skeinv1.ObjectRef {
	return &skeinv1.ObjectRef{Kind: "pod", Namespace: pod.Namespace, Name: pod.Name}
}

// Pods returns the Pods of the current project.
func Pods(ctx context.Context, cluster *client.Cluster) ([]corev1.Pod, error) {
	return List[corev1.Pod](ctx, cluster, "pods", Selector(cluster.Namespace))
}

// ContainerRef is like PodRef, but also finds a service that runs in another service's Pod, as with
// network_mode: service:NAME. If the named service shares its Pod, it also returns its container.
func ContainerRef(ctx context.Context, cluster *client.Cluster, namespace, name string) (ref *skeinv1.ObjectRef, container string) {
	ref = resource.PodRef(ctx, cluster, namespace, name)
	if strings.Contains(name, "/") {
		return ref, ""
	}

	service := compose.Namespace(name)
	if ref.GetKind() != "pod" {
		workload, _, _ := resource.Read(ctx, cluster, ref) // the caller's own request reports any error
		if output.Field(workload, "metadata", "labels", compose.PartOf) == namespace && sharesPod(workload, service) {
			return ref, service
		}
		return ref, ""
	}
	if !resource.IsMissing(ctx, cluster, ref) {
		return ref, ""
	}

	scoped := *cluster
	scoped.Namespace = namespace
	for _, kind := range []string{"deployment", "daemonset"} {
		list, _ := List[map[string]any](ctx, &scoped, kind+"s", Selector(namespace)) // on error, the caller reports that the Pod was not found
		for _, fields := range list {
			if sharesPod(fields, service) {
				return &skeinv1.ObjectRef{Kind: kind, Namespace: namespace, Name: compose.Object{Fields: fields}.Name()}, service
			}
		}
	}
	return ref, ""
}

// sharesPod reports whether a service is one of several containers of a workload.
func sharesPod(workload map[string]any, service string) bool {
	containers, _ := output.Field(workload, "spec", "template", "spec", "containers").([]any)
	inits, _ := output.Field(workload, "spec", "template", "spec", "initContainers").([]any)
	all := slices.Concat(containers, inits)
	return len(all) > 1 && slices.ContainsFunc(all, func(c any) bool { return output.Field(c, "name") == service })
}
