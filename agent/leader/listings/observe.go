package listings

import (
	"maps"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/autoscaling"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/project/discovery"
)

// kindsWithPods includes Pods and Revisions.
func kindsWithPods() (names []string) {
	for name, k := range object.KindsByName {
		if k.PodTemplate != nil {
			names = append(names, name)
		}
	}
	return names
}

// observe reads a namespace's Compose project.
func observe(store *state.Store, namespace string) (*project, error) {
	p := &project{workloads: map[string]*workload{}, addresses: map[string]string{}}

	// A release may begin or end while the objects are read, and they must not be judged without it.
	if err := p.readHistory(store, namespace); err != nil {
		return nil, err
	}
	if err := p.readAddresses(store, namespace); err != nil {
		return nil, err
	}
	if err := p.readWorkloads(store, namespace); err != nil {
		return nil, err
	}
	return p, p.readHistory(store, namespace)
}

func (p *project) readHistory(store *state.Store, namespace string) error {
	h, err := object.ReadHistory(store, object.ProjectHistoryKey(namespace))
	if err != nil {
		return err
	}

	p.onTrial = p.onTrial || object.OnTrial(store, namespace)
	p.releasing = p.releasing || h.Run.Active() || h.Undo != nil
	return nil
}

func projectRows(store *state.Store, kind, namespace string) []*state.Row {
	return store.List(kind, namespace, object.LabelIndex(release.LabelProject, namespace))
}

func (p *project) readAddresses(store *state.Store, namespace string) error {
	for _, row := range projectRows(store, object.KindService, namespace) {
		svc, err := object.Decode[corev1.Service](row)
		if err != nil {
			return err
		}
		if svc.Annotations[networking.AnnotationAllPorts] == "true" && svc.Spec.ClusterIP != corev1.ClusterIPNone {
			p.addresses[svc.Labels[release.LabelService]] = svc.Spec.ClusterIP
		}
	}
	return nil
}

func (p *project) readWorkloads(store *state.Store, namespace string) error {
	pods := map[string][]*corev1.Pod{} // by service
	for _, row := range projectRows(store, object.KindPod, namespace) {
		pod, err := object.Decode[corev1.Pod](row)
		if err != nil {
			return err
		}
		if pod.DeletionTimestamp == nil && !core.PodFinished(pod) {
			pods[pod.Labels[release.LabelService]] = append(pods[pod.Labels[release.LabelService]], pod)
		}
	}

	for _, name := range kindsWithPods() {
		if name == object.KindPod || name == object.KindRevision {
			continue
		}
		for _, row := range projectRows(store, name, namespace) {
			obj, err := object.DecodeAny(row)
			if err != nil {
				return err
			}
			if err := p.addWorkload(store, obj, pods); err != nil {
				return err
			}
		}
	}
	return nil
}

func (p *project) addWorkload(store *state.Store, obj object.Object, pods map[string][]*corev1.Pod) error {
	service := obj.GetLabels()[release.LabelService]
	if service == "" || obj.GetDeletionTimestamp() != nil || metav1.GetControllerOf(obj) != nil {
		return nil
	}

	template, _ := object.PodTemplateOf(obj)
	w := &workload{
		about: controller.AboutObject(obj), created: obj.GetCreationTimestamp().Unix(), replicas: replicasOf(obj),
		record: obj.GetAnnotations()[discovery.AnnotationContainers], metadata: map[string]string{},
	}
	for _, set := range []map[string]string{obj.GetLabels(), obj.GetAnnotations(), template.Meta.Labels, template.Meta.Annotations} {
		maps.Copy(w.metadata, set)
	}

	isDesired := func(*corev1.Pod) bool { return true }
	if d, ok := obj.(*appsv1.Deployment); ok {
		var err error
		if isDesired, err = desiredPods(store, d); err != nil {
			return err
		}
		w.asleep = autoscaling.Asleep(d)
	}
	w.addPods(pods[service], isDesired)

	// A service that runs once has two workloads while it is replaced.
	if other := p.workloads[service]; other == nil || w.supersedes(other) {
		p.workloads[service] = w
	}
	return nil
}

func (w *workload) supersedes(other *workload) bool {
	if w.replicas != other.replicas {
		return w.replicas > other.replicas
	}
	return w.created > other.created
}

// replicasOf returns 1 for a workload without a count, and for one that a request would wake.
func replicasOf(obj object.Object) int32 {
	k := object.KindOf(obj)
	switch {
	case k.Ended != nil && k.Ended(obj):
		return 0
	case k.Scale == nil, autoscaling.Asleep(obj):
		return 1
	}
	return kind.Deref(*k.Scale(obj))
}

// desiredPods returns a function that reports whether a Pod runs a Deployment's present template.
func desiredPods(store *state.Store, d *appsv1.Deployment) (func(*corev1.Pod) bool, error) {
	rollout, err := object.NewRollout(d, store.List(object.KindRevision, d.Namespace, object.OwnerIndex(string(d.UID))))
	if err != nil {
		return nil, err
	}

	desired := rollout.Desired()
	known := desired != nil && d.Status.ObservedGeneration >= d.Generation
	return func(pod *corev1.Pod) bool { return known && metav1.IsControlledBy(pod, desired) }, nil
}

func (w *workload) addPods(pods []*corev1.Pod, isDesired func(*corev1.Pod) bool) {
	w.unhealthy = len(pods) > 0
	for _, pod := range pods {
		ready := core.PodReady(pod)
		w.ready = w.ready || ready
		w.proven = w.proven || ready && isDesired(pod)
		w.unhealthy = w.unhealthy && isUnhealthy(pod)

		better := ready || w.node == ""
		if pod.Spec.HostNetwork && pod.Status.HostIP != "" && better {
			w.node = pod.Status.HostIP
		}
	}
}

// isUnhealthy reports whether a Pod's health check has used up its retries.
func isUnhealthy(pod *corev1.Pod) bool {
	return slices.ContainsFunc(pod.Status.Conditions, func(c corev1.PodCondition) bool {
		return c.Type == corev1.PodReady && c.Status != corev1.ConditionTrue && c.Reason == object.ReasonUnhealthy
	})
}
