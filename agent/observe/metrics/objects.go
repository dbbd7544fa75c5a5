package metrics

import (
	"strconv"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	policyv1 "k8s.io/api/policy/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
)

var (
	objectFamilies families

	objectCount = objectFamilies.gauge("skein_objects", "Stored objects by kind.", "kind")

	deploymentCreated     = objectFamilies.gauge("kube_deployment_created", "Unix time at which the Deployment was created.", "namespace", "deployment")
	deploymentGeneration  = objectFamilies.gauge("kube_deployment_metadata_generation", "Generation of the Deployment's spec.", "namespace", "deployment")
	deploymentObserved    = objectFamilies.gauge("kube_deployment_status_observed_generation", "Generation last observed by the controller.", "namespace", "deployment")
	deploymentDesired     = objectFamilies.gauge("kube_deployment_spec_replicas", "Desired number of replicas.", "namespace", "deployment")
	deploymentPaused      = objectFamilies.gauge("kube_deployment_spec_paused", "1 while the Deployment is paused.", "namespace", "deployment")
	deploymentReplicas    = objectFamilies.gauge("kube_deployment_status_replicas", "Current number of replicas.", "namespace", "deployment")
	deploymentReady       = objectFamilies.gauge("kube_deployment_status_replicas_ready", "Number of ready replicas.", "namespace", "deployment")
	deploymentAvailable   = objectFamilies.gauge("kube_deployment_status_replicas_available", "Number of replicas that have been ready for minReadySeconds.", "namespace", "deployment")
	deploymentUnavailable = objectFamilies.gauge("kube_deployment_status_replicas_unavailable", "Number of missing or unavailable replicas.", "namespace", "deployment")
	deploymentUpdated     = objectFamilies.gauge("kube_deployment_status_replicas_updated", "Number of replicas at the latest revision.", "namespace", "deployment")
	deploymentCondition   = objectFamilies.gauge("kube_deployment_status_condition", "Conditions of the Deployment. 1 for each condition's current status.", "namespace", "deployment", "condition", "status")

	nodeInfo          = objectFamilies.gauge("kube_node_info", "Information about the node. Always 1.", "node", "kernel_version", "os_image", "container_runtime_version", "kubelet_version", "pod_cidr", "internal_ip")
	nodeCreated       = objectFamilies.gauge("kube_node_created", "Unix time at which the node joined.", "node")
	nodeUnschedulable = objectFamilies.gauge("kube_node_spec_unschedulable", "1 while the node is cordoned.", "node")
	nodeCondition     = objectFamilies.gauge("kube_node_status_condition", "Conditions of the node. 1 for each condition's current status.", "node", "condition", "status")
	nodeCapacity      = objectFamilies.gauge("kube_node_status_capacity", "Total resources of the node.", "node", "resource", "unit")
	nodeAllocatable   = objectFamilies.gauge("kube_node_status_allocatable", "Resources of the node that are available for Pods.", "node", "resource", "unit")
	nodeRequested     = objectFamilies.gauge("skein_node_requested", "Resources requested by the node's unfinished Pods. Init containers and sidecars are counted as in scheduling.", "node", "resource", "unit")

	namespaceCreated = objectFamilies.gauge("kube_namespace_created", "Unix time at which the Namespace was created.", "namespace")
	namespacePhase   = objectFamilies.gauge("kube_namespace_status_phase", "Phase of the Namespace: 1 for the current phase.", "namespace", "phase")

	serviceInfo      = objectFamilies.gauge("kube_service_info", "Address of a Service. Always 1.", "namespace", "service", "uid", "cluster_ip", "external_name", "load_balancer_ip")
	serviceCreated   = objectFamilies.gauge("kube_service_created", "Unix time at which the Service was created.", "namespace", "service", "uid")
	serviceType      = objectFamilies.gauge("kube_service_spec_type", "Type of the Service. Always 1.", "namespace", "service", "uid", "type")
	serviceEndpoints = objectFamilies.gauge("skein_service_endpoints", "Endpoints of a Service, by readiness. Selected Pods that have no address yet count as not ready.", "namespace", "service", "ready")

	budgetHealthy  = objectFamilies.gauge("kube_poddisruptionbudget_status_current_healthy", "Number of healthy Pods covered by the PodDisruptionBudget.", "namespace", "poddisruptionbudget")
	budgetDesired  = objectFamilies.gauge("kube_poddisruptionbudget_status_desired_healthy", "Minimum number of healthy Pods.", "namespace", "poddisruptionbudget")
	budgetAllowed  = objectFamilies.gauge("kube_poddisruptionbudget_status_pod_disruptions_allowed", "Number of Pods that can currently be evicted.", "namespace", "poddisruptionbudget")
	budgetExpected = objectFamilies.gauge("kube_poddisruptionbudget_status_expected_pods", "Total number of Pods counted by the PodDisruptionBudget.", "namespace", "poddisruptionbudget")

	claimInfo  = objectFamilies.gauge("kube_persistentvolumeclaim_info", "Class and volume of the PersistentVolumeClaim. Always 1.", "namespace", "persistentvolumeclaim", "storageclass", "volumename")
	claimPhase = objectFamilies.gauge("kube_persistentvolumeclaim_status_phase", "Phase of the PersistentVolumeClaim: 1 for the current phase.", "namespace", "persistentvolumeclaim", "phase")
	claimSize  = objectFamilies.gauge("kube_persistentvolumeclaim_resource_requests_storage_bytes", "Storage requested by the PersistentVolumeClaim.", "namespace", "persistentvolumeclaim")

	volumePhase = objectFamilies.gauge("kube_persistentvolume_status_phase", "Phase of the PersistentVolume: 1 for the current phase.", "persistentvolume", "phase")

	replicaTime = objectFamilies.gauge("skein_volume_copy_timestamp_seconds", "Unix time at which the data in the claim's replica on another node was captured; 0 before the first sync.", "namespace", "persistentvolumeclaim", "node")

	imageSize = objectFamilies.gauge("skein_image_size_bytes", "Compressed size of an image stored in the cluster.", "image", "digest")
)

// objects reports on the objects in the store. It decodes only the kinds that have their own
// metrics. For Secrets, ConfigMaps and internal kinds, it reports just the number of objects.
type objects struct {
	store func() *state.Store
}

func (o *objects) collect(out *sink) {
	store := o.store()
	endpoints := map[state.Key]*[2]int{} // unready and ready counts per Service
	all := map[string][]object.Object{}
	for _, kind := range object.Kinds() {
		rows := store.List(kind.Name, "", "")
		out.emit(objectCount, float64(len(rows)), kind.Name)
		if !exportedKinds[kind.Name] {
			continue
		}
		list := decodeAll(rows, out)
		all[kind.Name] = list
		for _, obj := range list {
			switch o := obj.(type) {
			case *discoveryv1.EndpointSlice:
				countEndpoints(endpoints, o.Namespace, o.Labels[object.LabelServiceName], o.Endpoints)
				continue
			case *corev1.Service:
				countEndpoints(endpoints, o.Namespace, o.Name, nil)
			case *corev1.PersistentVolume:
				out.volumeReplicas(store, o)
			}
			out.object(obj)
		}
	}
	countPendingEndpoints(endpoints, all)
	out.requested(all)
	out.quotas(store, all)
	out.backups(store, all[object.KindPersistentVolumeClaim])
	for key, n := range endpoints {
		for ready, count := range n {
			out.emit(serviceEndpoints, float64(count), key.Namespace, key.Name, []string{"false", "true"}[ready])
		}
	}
}

// decodeAll decodes rows. It skips unreadable rows and records their errors in the sink.
func decodeAll(rows []*state.Row, s *sink) []object.Object {
	out := make([]object.Object, 0, len(rows))
	for _, row := range rows {
		obj, err := object.DecodeAny(row)
		if err != nil {
			s.fail(err)
			continue
		}
		out = append(out, obj)
	}
	return out
}

// exportedKinds lists the kinds that have their own metrics.
var exportedKinds = map[string]bool{
	object.KindPod: true, object.KindDeployment: true, object.KindNode: true, object.KindNamespace: true, object.KindService: true,
	object.KindEndpointSlice: true, object.KindPodDisruptionBudget: true, object.KindImage: true,
	object.KindHorizontalPodAutoscaler: true, object.KindPersistentVolumeClaim: true, object.KindPersistentVolume: true,
	object.KindJob: true, object.KindCronJob: true, object.KindDaemonSet: true, object.KindStatefulSet: true, object.KindReplicaSet: true,
	object.KindReplicationController: true, object.KindResourceQuota: true,
}

// object emits the metrics of one object.
func (s *sink) object(obj object.Object) {
	switch o := obj.(type) {
	case *corev1.Pod:
		s.pod(o)
	case *appsv1.Deployment:
		s.deployment(o)
	case *appsv1.DaemonSet:
		s.daemonSet(o)
	case *appsv1.StatefulSet:
		s.statefulSet(o)
	case *appsv1.ReplicaSet:
		s.replicas(replicaSets, o, o.Spec.Replicas, &o.Status)
	case *corev1.ReplicationController:
		s.replicationController(o)
	case *batchv1.Job:
		s.job(o)
	case *batchv1.CronJob:
		s.cronJob(o)
	case *corev1.Node:
		s.node(o)
	case *corev1.Namespace:
		s.created(namespaceCreated, o, o.Name)
		s.oneOf(namespacePhase, string(o.Status.Phase), []string{string(corev1.NamespaceActive), string(corev1.NamespaceTerminating)}, o.Name)
	case *corev1.Service:
		uid := string(o.UID)
		s.emit(serviceInfo, 1, o.Namespace, o.Name, uid, o.Spec.ClusterIP, o.Spec.ExternalName, "")
		s.created(serviceCreated, o, o.Namespace, o.Name, uid)
		s.emit(serviceType, 1, o.Namespace, o.Name, uid, string(o.Spec.Type))
	case *policyv1.PodDisruptionBudget:
		s.emit(budgetHealthy, float64(o.Status.CurrentHealthy), o.Namespace, o.Name)
		s.emit(budgetDesired, float64(o.Status.DesiredHealthy), o.Namespace, o.Name)
		s.emit(budgetAllowed, float64(o.Status.DisruptionsAllowed), o.Namespace, o.Name)
		s.emit(budgetExpected, float64(o.Status.ExpectedPods), o.Namespace, o.Name)
	case *autoscalingv2.HorizontalPodAutoscaler:
		s.autoscaler(o)
	case *corev1.PersistentVolumeClaim:
		s.claim(o)
	case *corev1.PersistentVolume:
		s.oneOf(volumePhase, string(o.Status.Phase), volumePhases, o.Name)
	case *object.Image:
		s.emit(imageSize, float64(o.Spec.Size), o.Spec.Reference, o.Spec.Digest)
	}
}

var volumePhases = []string{
	string(corev1.VolumePending), string(corev1.VolumeAvailable), string(corev1.VolumeBound), string(corev1.VolumeReleased), string(corev1.VolumeFailed),
}

func (s *sink) volumeReplicas(store *state.Store, v *corev1.PersistentVolume) {
	recorded, err := object.VolumeStateOf(store, v)
	if err != nil {
		s.fail(err)
	}
	if _, released := storage.KeptUntil(v); released || v.Spec.ClaimRef == nil {
		return
	}
	for _, c := range recorded.Replicas {
		at := 0.0
		if !c.At.IsZero() {
			at = unixTime(c.At)
		}
		s.emit(replicaTime, at, v.Spec.ClaimRef.Namespace, v.Spec.ClaimRef.Name, c.Node)
	}
}

func (s *sink) claim(c *corev1.PersistentVolumeClaim) {
	class := ""
	if c.Spec.StorageClassName != nil {
		class = *c.Spec.StorageClassName
	}
	s.emit(claimInfo, 1, c.Namespace, c.Name, class, c.Spec.VolumeName)
	phases := []string{string(corev1.ClaimPending), string(corev1.ClaimBound), string(corev1.ClaimLost)}
	s.oneOf(claimPhase, string(c.Status.Phase), phases, c.Namespace, c.Name)
	s.emit(claimSize, quantityToFloat(*c.Spec.Resources.Requests.Storage()), c.Namespace, c.Name)
}

func (s *sink) created(f *family, obj object.Object, labels ...string) {
	at := obj.GetCreationTimestamp()
	s.time(f, &at, labels...)
}

// time emits a timestamp if it is set.
func (s *sink) time(f *family, at *metav1.Time, labels ...string) {
	if !at.IsZero() {
		s.emit(f, unixTime(at.Time), labels...)
	}
}

// optional emits n if it is not nil.
func (s *sink) optional(f *family, n *int32, labels ...string) {
	if n != nil {
		s.emit(f, float64(*n), labels...)
	}
}

// owners emits a series per owner, or one with empty owner labels if there are none.
func (s *sink) owners(f *family, obj object.Object) {
	if len(obj.GetOwnerReferences()) == 0 {
		s.emit(f, 1, obj.GetNamespace(), obj.GetName(), "", "", "")
	}
	for _, o := range obj.GetOwnerReferences() {
		s.emit(f, 1, obj.GetNamespace(), obj.GetName(), o.Kind, o.Name, strconv.FormatBool(o.Controller != nil && *o.Controller))
	}
}

func unixTime(t time.Time) float64 { return float64(t.UnixMilli()) / 1000 }

func (s *sink) deployment(d *appsv1.Deployment) {
	labels := []string{d.Namespace, d.Name}
	s.created(deploymentCreated, d, labels...)
	s.emit(deploymentGeneration, float64(d.Generation), labels...)
	s.emit(deploymentObserved, float64(d.Status.ObservedGeneration), labels...)
	s.optional(deploymentDesired, d.Spec.Replicas, labels...)
	s.emit(deploymentPaused, boolToFloat(d.Spec.Paused), labels...)
	s.emit(deploymentReplicas, float64(d.Status.Replicas), labels...)
	s.emit(deploymentReady, float64(d.Status.ReadyReplicas), labels...)
	s.emit(deploymentAvailable, float64(d.Status.AvailableReplicas), labels...)
	s.emit(deploymentUnavailable, float64(d.Status.UnavailableReplicas), labels...)
	s.emit(deploymentUpdated, float64(d.Status.UpdatedReplicas), labels...)
	for _, c := range d.Status.Conditions {
		s.oneOf(deploymentCondition, strings.ToLower(string(c.Status)), statuses, d.Namespace, d.Name, string(c.Type))
	}
}

// statuses lists the possible statuses of a condition.
var statuses = []string{"true", "false", "unknown"}

func (s *sink) node(n *corev1.Node) {
	address := ""
	for _, a := range n.Status.Addresses {
		if a.Type == corev1.NodeInternalIP {
			address = a.Address
			break
		}
	}
	i := n.Status.NodeInfo
	s.emit(nodeInfo, 1, n.Name, i.KernelVersion, i.OSImage, i.ContainerRuntimeVersion, i.KubeletVersion, n.Spec.PodCIDR, address)
	s.created(nodeCreated, n, n.Name)
	s.emit(nodeUnschedulable, boolToFloat(n.Spec.Unschedulable), n.Name)
	for _, c := range n.Status.Conditions {
		s.oneOf(nodeCondition, strings.ToLower(string(c.Status)), statuses, n.Name, string(c.Type))
	}
	s.resources(nodeCapacity, n.Status.Capacity, n.Name)
	s.resources(nodeAllocatable, n.Status.Allocatable, n.Name)
}

// requested emits the total resource requests on each node.
func (s *sink) requested(all map[string][]object.Object) {
	byNode := map[string]podspec.Amounts{}
	for _, obj := range all[object.KindPod] {
		if p, ok := obj.(*corev1.Pod); ok && !core.PodFinished(p) {
			sum := byNode[p.Spec.NodeName]
			requests := podspec.Requests(podspec.Reserved(p))
			byNode[p.Spec.NodeName] = podspec.Amounts{CPU: sum.CPU + requests.CPU, Memory: sum.Memory + requests.Memory, Disk: sum.Disk + requests.Disk}
		}
	}
	for _, node := range all[object.KindNode] {
		sum := byNode[node.GetName()]
		s.emit(nodeRequested, float64(sum.CPU)/1000, node.GetName(), "cpu", "core")
		s.emit(nodeRequested, float64(sum.Memory), node.GetName(), "memory", "byte")
		s.emit(nodeRequested, float64(sum.Disk), node.GetName(), "ephemeral_storage", "byte")
	}
}

// underscores converts resource names to the form that kube-state-metrics uses.
var underscores = strings.NewReplacer("-", "_", ".", "_", "/", "_")

// resources emits quantities in the units that kube-state-metrics uses.
func (s *sink) resources(f *family, list corev1.ResourceList, labels ...string) {
	for name, amount := range list {
		unit := "integer"
		switch name {
		case corev1.ResourceCPU:
			unit = "core"
		case corev1.ResourceMemory, corev1.ResourceEphemeralStorage, corev1.ResourceStorage:
			unit = "byte"
		}
		s.emit(f, quantityToFloat(amount), append(labels[:len(labels):len(labels)], underscores.Replace(string(name)), unit)...)
	}
}

func quantityToFloat(q resource.Quantity) float64 { return q.AsApproximateFloat64() }

// countEndpoints adds endpoints to a Service's unready and ready counts.
func countEndpoints(counts map[state.Key]*[2]int, namespace, service string, endpoints []discoveryv1.Endpoint) {
	key := state.Key{Namespace: namespace, Name: service}
	if counts[key] == nil {
		counts[key] = &[2]int{}
	}
	for _, e := range endpoints {
		ready := 0
		if e.Conditions.Ready == nil || *e.Conditions.Ready {
			ready = 1
		}
		counts[key][ready]++
	}
}

// countPendingEndpoints counts selected Pods that no EndpointSlice lists yet as unready endpoints.
// Without them, a Service whose Pods are all Pending looks like one that is scaled to zero.
func countPendingEndpoints(counts map[state.Key]*[2]int, all map[string][]object.Object) {
	pending := map[string][]*corev1.Pod{} // by namespace
	for _, obj := range all[object.KindPod] {
		if p, ok := obj.(*corev1.Pod); ok && p.Status.PodIP == "" && p.DeletionTimestamp == nil && !core.PodFinished(p) {
			pending[p.Namespace] = append(pending[p.Namespace], p)
		}
	}
	for _, obj := range all[object.KindService] {
		svc, ok := obj.(*corev1.Service)
		if !ok || len(svc.Spec.Selector) == 0 || svc.Spec.Type == corev1.ServiceTypeExternalName {
			continue
		}
		selector := labels.SelectorFromValidatedSet(svc.Spec.Selector)
		for _, p := range pending[svc.Namespace] {
			if selector.Matches(labels.Set(p.Labels)) {
				counts[state.Key{Namespace: svc.Namespace, Name: svc.Name}][0]++
			}
		}
	}
}
