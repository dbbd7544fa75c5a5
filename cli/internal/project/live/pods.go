package live

import (
	"context"
	"encoding/json"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/resource"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Pod holds the volume-related fields of a Pod or Pod template.
type Pod struct {
	Metadata Meta
	Spec     struct {
		NodeName                      string
		TerminationGracePeriodSeconds int64
		Containers, InitContainers    []struct {
			Name         string
			VolumeMounts []struct {
				Name, MountPath, SubPath string
				ReadOnly                 bool
			}
		}
		Volumes []struct {
			Name                  string
			PersistentVolumeClaim struct{ ClaimName string }
			HostPath              struct{ Path string }
		}
	}
	Status struct {
		Phase                                    string
		ContainerStatuses, InitContainerStatuses []struct {
			Name  string
			State struct{ Running *struct{} }
		}
	}
}

// TemplateOf returns the Pod template of a service's workload.
func TemplateOf(o compose.Object) (*Pod, error) {
	var template Pod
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
func (p *Pod) Mounts() []Mount {
	var out []Mount
	for _, c := range slices.Concat(p.Spec.Containers, p.Spec.InitContainers) {
		for _, m := range c.VolumeMounts {
			for _, v := range p.Spec.Volumes {
				if v.Name == m.Name {
					out = append(out, Mount{
						Container: c.Name, Target: path.Clean(m.MountPath), SubPath: m.SubPath, ReadOnly: m.ReadOnly,
						Volume: v.Name, Claim: v.PersistentVolumeClaim.ClaimName, HostPath: v.HostPath.Path,
					})
				}
			}
		}
	}
	return out
}

// WritesData reports whether a container can write to a claim or a host path.
func (p *Pod) WritesData() bool {
	return slices.ContainsFunc(p.Mounts(), func(m Mount) bool { return !m.ReadOnly && m.Claim+m.HostPath != "" })
}

// Runs reports whether a container is running, and its Pod is not terminating.
func (p *Pod) Runs(container string) bool {
	for _, status := range slices.Concat(p.Status.ContainerStatuses, p.Status.InitContainerStatuses) {
		if status.Name == container {
			return status.State.Running != nil && p.Metadata.DeletionTimestamp == ""
		}
	}
	return false
}

func (p *Pod) Ref() *skeinv1.ObjectRef {
	return &skeinv1.ObjectRef{Kind: "pod", Namespace: p.Metadata.Namespace, Name: p.Metadata.Name}
}

// Pods returns the Pods of the current project.
func Pods(ctx context.Context, cluster *client.Cluster) ([]Pod, error) {
	return ListObjects[Pod](ctx, cluster, &skeinv1.GetRequest{Kind: "pods", Namespace: cluster.Namespace, LabelSelector: Selector(cluster.Namespace)})
}

// ServicePod holds the Pod fields that show the state of a Compose service.
type ServicePod struct {
	Metadata struct {
		Name    string            `json:"name"`
		Labels  map[string]string `json:"labels"`
		Deleted *time.Time        `json:"deletionTimestamp"`
	} `json:"metadata"`
	Status struct {
		Phase      string `json:"phase"`
		Conditions []struct {
			Type    string `json:"type"`
			Reason  string `json:"reason"`
			Message string `json:"message"`
		} `json:"conditions"`
		InitContainerStatuses []ContainerStatus `json:"initContainerStatuses"`
		ContainerStatuses     []ContainerStatus `json:"containerStatuses"`
	} `json:"status"`
}

type ContainerStatus struct {
	Name        string `json:"name"`
	Image       string `json:"image"`
	ImageID     string `json:"imageID"`
	ContainerID string `json:"containerID"` // set once it has started
	State       struct {
		Terminated *struct {
			ExitCode int `json:"exitCode"`
		} `json:"terminated"`
	} `json:"state"`
}

// Exited reports whether all containers of the Pod have exited and are not being restarted.
func (p *ServicePod) Exited() bool {
	list := p.Status.ContainerStatuses
	return p.Status.Phase == "Running" && p.Metadata.Deleted == nil && len(list) > 0 &&
		!slices.ContainsFunc(list, func(s ContainerStatus) bool { return s.State.Terminated == nil })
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
