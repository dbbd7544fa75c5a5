package moveout

import (
	"cmp"
	"context"
	"slices"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/project/live"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
	"github.com/skein-dev/skein/internal/project/inplace"
	"github.com/skein-dev/skein/internal/project/mountopts"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A state is what the cluster has of a project.
type state struct {
	namespace string
	record    dockerproject.Project // its Generation is 0 if there is none
	placement *inplace.Placement    // may be nil
	file      string                // the first Compose file of the last apply, on that machine

	services   []service // none after "skein down"
	claims     []claim
	hasIngress bool
}

// A service is a container of a workload.
type service struct {
	name          string // as an object name
	image, digest string // the digest is empty if no Pod runs
	replicas      int
	scheduled     bool
	unready       bool         // it should run, but has no ready Pod
	node          string       // of one of its Pods
	mounts        []live.Mount // of that Pod, so the claim of an anonymous volume may be that of any replica
	indexes       []int        // the replica indexes of its Pods
	hostnames     []string     // by replica index
}

// containerOf returns the position of the container that takes the place of the replica with an index, or -1. The
// indexes can have gaps, and a missing Pod would get the lowest free one.
func containerOf(index int, indexes []int, replicas int) int {
	count := max(replicas, 1)
	indexes = slices.Compact(slices.Sorted(slices.Values(indexes)))
	for free := 0; len(indexes) < count; free++ {
		if !slices.Contains(indexes, free) {
			indexes = append(indexes, free)
		}
	}

	slices.Sort(indexes)
	return slices.Index(indexes[:count], index)
}

func (s *state) service(name string) *service {
	if i := slices.IndexFunc(s.services, func(s service) bool { return s.name == compose.Namespace(name) }); i >= 0 {
		return &s.services[i]
	}
	return nil
}

// changeSince describes a difference with which a plan for an earlier state would give Docker the wrong data or
// image. It returns "" if there is none.
func (s *state) changeSince(earlier *state) string {
	if s.placement != nil && s.placement.Status.Move.Active() {
		return "the conversion of a path has begun"
	}
	if !slices.EqualFunc(s.claims, earlier.claims, func(a, b claim) bool { return a.name == b.name }) {
		return "its volumes have changed"
	}

	isSame := func(a, b service) bool {
		hasDigests := a.digest != "" && b.digest != ""
		if hasDigests && a.digest != b.digest {
			return false
		}
		return a.name == b.name && a.image == b.image
	}
	if !slices.EqualFunc(s.services, earlier.services, isSame) {
		return "its services have changed"
	}
	return ""
}

// unwrittenClaims returns the claims that the record has no place for.
func (s *state) unwrittenClaims() (names []string) {
	for _, c := range s.claims {
		if !slices.ContainsFunc(s.record.Volumes, func(v dockerproject.Volume) bool { return v.Claim == c.name }) {
			names = append(names, c.name)
		}
	}
	return names
}

// A claim has data that skein stores.
type claim struct {
	name        string
	annotations map[string]string
	volume      *skeinv1.VolumeInfo
}

func isReady(pod *corev1.Pod, container string) bool {
	status := live.StatusOf(pod, container)
	return status != nil && (status.Ready || pod.Status.Phase == corev1.PodSucceeded)
}

// A workload is a Deployment, a DaemonSet, a Job or a CronJob.
type workload struct {
	Metadata metav1.ObjectMeta
	Spec     struct {
		Replicas    *int
		Template    corev1.PodTemplateSpec
		JobTemplate batchv1.JobTemplateSpec
	}
}

func readState(ctx context.Context, cluster *client.Cluster, record *dockerproject.Project) (_ *state, err error) {
	s := &state{namespace: cluster.Namespace, record: *record}
	s.placement, err = live.PlacementOf(ctx, cluster, s.namespace)
	if err != nil {
		return nil, err
	}
	namespace, _, err := resource.Read(ctx, cluster, &skeinv1.ObjectRef{Kind: "namespace", Name: s.namespace})
	if err != nil {
		return nil, err
	}
	s.file, _ = output.Field(namespace, "metadata", "annotations", compose.FileAnnotation).(string)

	ingresses, err := live.List[struct{}](ctx, cluster, "ingresses", live.Selector(s.namespace))
	if err != nil {
		return nil, err
	}
	s.hasIngress = len(ingresses) > 0

	if err := s.readServices(ctx, cluster); err != nil {
		return nil, err
	}
	return s, s.readClaims(ctx, cluster)
}

func (s *state) readServices(ctx context.Context, cluster *client.Cluster) error {
	pods, err := live.List[corev1.Pod](ctx, cluster, "pods", live.Selector(s.namespace))
	if err != nil {
		return err
	}

	for _, kind := range []string{"deployments", "daemonsets", "cronjobs", "jobs"} {
		selector := live.Selector(s.namespace)
		if kind == "jobs" {
			selector += "," + compose.Component + "=" + compose.Once
		}
		list, err := live.List[workload](ctx, cluster, kind, selector)
		if err != nil {
			return err
		}
		for i := range list {
			s.addWorkload(kind, &list[i], pods)
		}
	}
	return nil
}

// asleepAnnotation marks a Deployment without replicas that the next request starts.
const asleepAnnotation = "skein.dev/asleep"

// addWorkload prefers a running Pod to the template, which may be that of a failed rollout.
func (s *state) addWorkload(kind string, w *workload, pods []corev1.Pod) {
	spec := &w.Spec.Template
	if kind == "cronjobs" {
		spec = &w.Spec.JobTemplate.Spec.Template
	}
	app := spec.Labels["app"]
	pods = slices.DeleteFunc(slices.Clone(pods), func(p corev1.Pod) bool {
		return p.Labels["app"] != app || p.DeletionTimestamp != nil || len(p.OwnerReferences) == 0
	})

	var digests map[string]string
	if i := slices.IndexFunc(pods, func(p corev1.Pod) bool { return p.Status.Phase == corev1.PodRunning }); i >= 0 {
		spec = &corev1.PodTemplateSpec{ObjectMeta: pods[i].ObjectMeta, Spec: pods[i].Spec}
		digests = compose.PinnedDigests(spec.Annotations)
	}

	var indexes []int
	for _, p := range pods {
		if !live.IsFinished(p) {
			indexes = append(indexes, mountopts.Replica(p.Annotations))
		}
	}

	replicas := *cmp.Or(w.Spec.Replicas, new(1))
	shouldRun := kind != "jobs" && replicas > 0
	if w.Metadata.Annotations[asleepAnnotation] != "" { // Docker would never wake it
		replicas = max(replicas, 1)
	}

	for _, c := range slices.Concat(spec.Spec.Containers, spec.Spec.InitContainers) {
		if s.service(c.Name) != nil {
			continue
		}
		s.services = append(s.services, service{
			name: c.Name, image: c.Image, digest: digests[c.Image], node: spec.Spec.NodeName,
			replicas: replicas, indexes: indexes, hostnames: compose.Hostnames(spec), scheduled: kind == "cronjobs",
			unready: shouldRun && !slices.ContainsFunc(pods, func(p corev1.Pod) bool { return isReady(&p, c.Name) }),
			mounts:  slices.DeleteFunc(live.Mounts(&spec.Spec), func(m live.Mount) bool { return m.Container != c.Name }),
		})
	}
}

func (s *state) readClaims(ctx context.Context, cluster *client.Cluster) error {
	claims, err := live.List[live.Claim](ctx, cluster, "persistentvolumeclaims", "")
	if err != nil {
		return err
	}
	list, err := cluster.ListVolumes(ctx, &skeinv1.ListVolumesRequest{Namespace: s.namespace})
	if err != nil {
		return err
	}

	volumes := live.VolumesByClaim(list.GetVolumes())
	for _, v := range list.GetVolumes() {
		if v.GetPhase() == "Lost" && volumes[v.GetClaim()] == nil { // the plan refuses it
			volumes[v.GetClaim()] = v
		}
	}
	for _, c := range claims {
		v := volumes[c.Metadata.Name]
		isStored := v.GetVolume() != "" && (v.GetMine() || v.GetMirror() != nil)
		if isStored || v.GetPhase() == "Lost" {
			s.claims = append(s.claims, claim{name: c.Metadata.Name, annotations: c.Metadata.Annotations, volume: v})
		}
	}
	return nil
}
