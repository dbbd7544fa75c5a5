package live

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"sync"

	appsv1 "k8s.io/api/apps/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/project/options"
	"github.com/skein-dev/skein/cli/internal/project/proxies"
	"github.com/skein-dev/skein/cli/internal/spec"
	"github.com/skein-dev/skein/internal/project/inplace"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Claim holds the fields of a PersistentVolumeClaim that a conversion needs.
type Claim struct {
	Metadata metav1.ObjectMeta
	Spec     struct {
		StorageClassName string
		Resources        struct{ Requests struct{ Storage string } }
	}
}

// enlarged returns the claim's size if that exceeds the default, and otherwise "".
func (c *Claim) enlarged() string {
	size, _ := spec.ClaimBytes(c.Spec.Resources.Requests.Storage) // 0 for an unusual form
	if usual, _ := spec.ClaimBytes(spec.DefaultClaimSize); size <= usual {
		return ""
	}
	return c.Spec.Resources.Requests.Storage
}

// StoredFunc returns a function that reads the state of a project from the cluster.
func StoredFunc(opt *options.Options) compose.StoredFunc {
	return func(ctx context.Context, namespace string) (*compose.Stored, error) {
		cluster, err := opt.Connect()
		if err != nil {
			return nil, err
		}
		claims, err := ListObjects[Claim](ctx, cluster, &skeinv1.GetRequest{Kind: "persistentvolumeclaims", Namespace: namespace})
		if err != nil {
			return nil, err
		}
		if err := cluster.CheckRelease(ctx); err != nil { // an older cluster lacks kinds that are read below
			return nil, err
		}
		version, err := cluster.Version(ctx, &skeinv1.VersionRequest{})
		if err != nil {
			return nil, err
		}

		// The network is read concurrently, so that it adds no round trip to an apply.
		var network *compose.StoredNetwork
		var networkErr error
		var reading sync.WaitGroup
		if version.GetIsolatesProjects() {
			reading.Go(func() { network, networkErr = storedNetwork(ctx, opt, cluster, namespace) })
		}
		stored, err := readStored(ctx, cluster, namespace, claims)
		reading.Wait()
		if err := cmp.Or(err, networkErr); err != nil {
			return nil, err
		}

		stored.Network = network
		stored.Discovery.Preview = stored.Discovery.Preview || opt.Preview.Requested()
		return stored, nil
	}
}

func readStored(ctx context.Context, cluster *client.Cluster, namespace string, claims []Claim) (_ *compose.Stored, err error) {
	stored := &compose.Stored{}
	if stored.Placement, err = PlacementOf(ctx, cluster, namespace); err != nil {
		return nil, err
	}
	annotations, err := namespaceAnnotations(ctx, cluster, namespace)
	if err != nil {
		return nil, err
	}
	stored.Discovery = proxies.State(ctx, cluster, namespace, annotations)
	stored.ReplacedNodes = inplace.ReplacedNodes(annotations)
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
			Enlarged: claim.enlarged(),
		})
	}
	for _, v := range volumes.GetVolumes() {
		listed := slices.ContainsFunc(stored.Claims, func(claim compose.StoredClaim) bool { return claim.Name == v.GetClaim() })
		if !listed && v.GetKeptUntil() != 0 && holdsData(v) {
			stored.Claims = append(stored.Claims, compose.StoredClaim{Name: v.GetClaim(), Deleted: true})
		}
	}
	byClaim := VolumesByClaim(volumes.GetVolumes())
	for i := range stored.Claims {
		stored.Claims[i].Replaced = byClaim[stored.Claims[i].Name].GetDataReplacedUnixMs()
	}
	if slices.ContainsFunc(stored.Claims, func(claim compose.StoredClaim) bool { return claim.Annotations[compose.SourceAnnotation] == "" }) {
		stored.Uses, err = claimUses(ctx, cluster, namespace)
	}
	return stored, err
}

// scaledServices returns the Deployments of a project that have several replicas with distinct host
// names.
func scaledServices(ctx context.Context, cluster *client.Cluster, namespace string) ([]string, error) {
	list, err := ListObjects[appsv1.Deployment](ctx, cluster, &skeinv1.GetRequest{Kind: "deployments", Namespace: namespace, LabelSelector: Selector(namespace)})
	var names []string
	for _, d := range list {
		if d.Spec.Replicas != nil && *d.Spec.Replicas > 1 && d.Spec.Template.Spec.Hostname == "" {
			names = append(names, d.Name)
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
	var uses []compose.ClaimUse
	for _, kind := range []string{"deployments", "daemonsets", "jobs"} {
		workloads, err := ListObjects[Templated](ctx, cluster, &skeinv1.GetRequest{Kind: kind, Namespace: namespace, LabelSelector: Selector(namespace)})
		if err != nil {
			return nil, err
		}
		for _, w := range workloads {
			filled := strings.Split(w.Spec.Template.Annotations["skein.dev/image-files"], ",")
			for _, m := range Mounts(&w.Spec.Template.Spec) {
				if m.Claim != "" {
					uses = append(uses, compose.ClaimUse{Claim: m.Claim, Container: m.Container, Target: m.Target, ReadOnly: m.ReadOnly, FromImage: slices.Contains(filled, m.Claim)})
				}
			}
		}
	}
	return uses, nil
}

// VolumesByClaim returns the volume that each claim has, or would get back if it were recreated.
func VolumesByClaim(list []*skeinv1.VolumeInfo) map[string]*skeinv1.VolumeInfo {
	out := map[string]*skeinv1.VolumeInfo{}
	for _, info := range list {
		if holdsData(info) && (out[info.GetClaim()] == nil || info.GetKeptUntil() == 0) {
			out[info.GetClaim()] = info
		}
	}
	return out
}
