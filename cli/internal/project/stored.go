package project

import (
	"context"
	"encoding/json"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/spec"
	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// StoredMeta holds the metadata fields that Compose projects need.
type StoredMeta struct {
	Name, Namespace, UID string
	Labels, Annotations  map[string]string
	DeletionTimestamp    string
	OwnerReferences      []struct{ Kind, Name string }
}

// storedPod holds the volume-related fields of a Pod or Pod template.
type storedPod struct {
	Metadata StoredMeta
	Spec     struct {
		NodeName                   string
		Containers, InitContainers []struct {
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

// templateOf returns the Pod template of a service's workload.
func templateOf(o compose.Object) (*storedPod, error) {
	var template storedPod
	data, err := json.Marshal(o.Template())
	if err == nil {
		err = json.Unmarshal(data, &template)
	}
	if err != nil {
		return nil, fmt.Errorf("read the mounts of %s: %w", o.Service, err)
	}
	return &template, nil
}

// storedMount is a volume mount of a storedPod.
type storedMount struct {
	container, target, subPath string
	volume, claim, hostPath    string
	readOnly                   bool
}

func (p *storedPod) mounts() []storedMount {
	var out []storedMount
	for _, c := range slices.Concat(p.Spec.Containers, p.Spec.InitContainers) {
		for _, m := range c.VolumeMounts {
			for _, v := range p.Spec.Volumes {
				if v.Name == m.Name {
					out = append(out, storedMount{
						container: c.Name, target: path.Clean(m.MountPath), subPath: m.SubPath, readOnly: m.ReadOnly,
						volume: v.Name, claim: v.PersistentVolumeClaim.ClaimName, hostPath: v.HostPath.Path,
					})
				}
			}
		}
	}
	return out
}

// runs reports whether a container is running, and its Pod is not terminating.
func (p *storedPod) runs(container string) bool {
	for _, status := range slices.Concat(p.Status.ContainerStatuses, p.Status.InitContainerStatuses) {
		if status.Name == container {
			return status.State.Running != nil && p.Metadata.DeletionTimestamp == ""
		}
	}
	return false
}

func (p *storedPod) ref() *skeinv1.ObjectRef {
	return &skeinv1.ObjectRef{Kind: "pod", Namespace: p.Metadata.Namespace, Name: p.Metadata.Name}
}

// ListObjects returns the objects that a request selects.
func ListObjects[T any](ctx context.Context, cluster *client.Cluster, request *skeinv1.GetRequest) ([]T, error) {
	request.Format = skeinv1.Format_FORMAT_JSON
	resp, err := cluster.Get(ctx, request)
	if err != nil {
		return nil, err
	}
	list, err := output.SplitList(resp.GetDocument())
	if err != nil {
		return nil, err
	}
	out := make([]T, len(list))
	for i, raw := range list {
		if err := json.Unmarshal(raw, &out[i]); err != nil {
			return nil, fmt.Errorf("decode %s: %w", request.GetKind(), err)
		}
	}
	return out, nil
}

type StoredClaim struct {
	Metadata StoredMeta
	Spec     struct{ StorageClassName string }
}

func projectPods(ctx context.Context, cluster *client.Cluster) ([]storedPod, error) {
	return ListObjects[storedPod](ctx, cluster, &skeinv1.GetRequest{Kind: "pods", Namespace: cluster.Namespace, LabelSelector: Selector(cluster.Namespace)})
}

// storedFunc returns a function that reads the claims of a project from the cluster.
func storedFunc(s *cmdutil.Session, c *cli.Context) compose.StoredFunc {
	return func(ctx context.Context, namespace string) (*compose.Stored, error) {
		cluster, err := s.Connect(c)
		if err != nil {
			return nil, err
		}
		claims, err := ListObjects[StoredClaim](ctx, cluster, &skeinv1.GetRequest{Kind: "persistentvolumeclaims", Namespace: namespace})
		if err != nil {
			return nil, err
		}
		version, err := cluster.Version(ctx, &skeinv1.VersionRequest{})
		if err != nil {
			return nil, err
		}
		stored := &compose.Stored{VolumeKinds: version.GetVolumeKinds()}
		if stored.Scaled, err = scaledServices(ctx, cluster, namespace); err != nil {
			return nil, err
		}
		volumes, err := cluster.ListVolumes(ctx, &skeinv1.ListVolumesRequest{Namespace: namespace})
		if err != nil {
			return nil, err
		}
		for _, claim := range claims {
			mirrored := slices.ContainsFunc(volumes.GetVolumes(), func(v *skeinv1.VolumeInfo) bool {
				return v.GetClaim() == claim.Metadata.Name && v.GetKeptUntil() == 0 && v.GetMirror() != nil
			})
			stored.Claims = append(stored.Claims, compose.StoredClaim{
				Name: claim.Metadata.Name, Annotations: claim.Metadata.Annotations, Class: claim.Spec.StorageClassName, Mirrored: mirrored,
			})
		}
		for _, v := range volumes.GetVolumes() {
			listed := slices.ContainsFunc(stored.Claims, func(claim compose.StoredClaim) bool { return claim.Name == v.GetClaim() })
			if !listed && v.GetKeptUntil() != 0 && holdsData(v) {
				stored.Claims = append(stored.Claims, compose.StoredClaim{Name: v.GetClaim(), Deleted: true})
			}
		}
		byClaim := volumesByClaim(volumes.GetVolumes())
		for i := range stored.Claims {
			stored.Claims[i].Replaced = byClaim[stored.Claims[i].Name].GetDataReplacedUnixMs()
		}
		if slices.ContainsFunc(stored.Claims, func(claim compose.StoredClaim) bool { return claim.Annotations[compose.SourceAnnotation] == "" }) {
			stored.Uses, err = claimUses(ctx, cluster, namespace)
		}
		return stored, err
	}
}

// scaledServices returns the Deployments of a project that have several replicas with distinct host
// names.
func scaledServices(ctx context.Context, cluster *client.Cluster, namespace string) ([]string, error) {
	type deployment struct {
		Metadata StoredMeta
		Spec     struct {
			Replicas int
			Template struct{ Spec struct{ Hostname string } }
		}
	}
	list, err := ListObjects[deployment](ctx, cluster, &skeinv1.GetRequest{Kind: "deployments", Namespace: namespace, LabelSelector: Selector(namespace)})
	var names []string
	for _, d := range list {
		if d.Spec.Replicas > 1 && d.Spec.Template.Spec.Hostname == "" {
			names = append(names, d.Metadata.Name)
		}
	}
	return names, err
}

// holdsData reports whether a volume holds the data of its claim. For a deleted claim, it reports
// whether a new claim with the same name would get the data back.
func holdsData(v *skeinv1.VolumeInfo) bool {
	return v.GetPhase() != spec.PhaseLost && !v.GetRemoving() && !v.GetDiscarded() && !v.GetReplaced()
}

// claimUses returns the mounts of claims in the workloads of a project.
func claimUses(ctx context.Context, cluster *client.Cluster, namespace string) ([]compose.ClaimUse, error) {
	type stored struct{ Spec struct{ Template storedPod } }
	var uses []compose.ClaimUse
	for _, kind := range []string{"deployments", "daemonsets", "jobs"} {
		workloads, err := ListObjects[stored](ctx, cluster, &skeinv1.GetRequest{Kind: kind, Namespace: namespace, LabelSelector: Selector(namespace)})
		if err != nil {
			return nil, err
		}
		for _, w := range workloads {
			filled := strings.Split(w.Spec.Template.Metadata.Annotations["skein.dev/image-files"], ",")
			for _, m := range w.Spec.Template.mounts() {
				if m.claim != "" {
					uses = append(uses, compose.ClaimUse{Claim: m.claim, Container: m.container, Target: m.target, ReadOnly: m.readOnly, FromImage: slices.Contains(filled, m.claim)})
				}
			}
		}
	}
	return uses, nil
}

// warnSharedNames warns if a volume sets "name:" and another project uses the same name. Docker
// would share such a volume, but skein cannot, because a claim belongs to one namespace.
func warnSharedNames(s *cmdutil.Session, c *cli.Context, cluster *client.Cluster, project *compose.Manifest) {
	var all []StoredClaim
	for _, claim := range project.Claims {
		name, ok := compose.GlobalName(claim.Source)
		if !ok {
			continue
		}
		if all == nil { // a user who may not list other namespaces gets no warning
			all, _ = ListObjects[StoredClaim](c.Context, cluster, &skeinv1.GetRequest{Kind: "persistentvolumeclaims", AllNamespaces: true, LabelSelector: compose.Component + "=" + compose.Data})
		}
		for _, other := range all {
			source := other.Metadata.Annotations[compose.SourceAnnotation]
			namespace := other.Metadata.Namespace
			if namespace != project.Project && (source == claim.Source || compose.IsVolumeOf(source, namespace, name)) {
				fmt.Fprintf(s.Stderr, "warning: %s\nhint: to share a volume, put the services in one project, or use an NFS volume\n",
					textutil.Sanitize(fmt.Sprintf("%s: volume %s is not shared with project %s; each project has its own data", claim.At, name, namespace)))
			}
		}
	}
}
