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
	deploymentObserved    = objectFamilies.gauge("kube_deployment_status_observed_generation", "Generation that its controller has acted on.", "namespace", "deployment")
	deploymentWanted      = objectFamilies.gauge("kube_deployment_spec_replicas", "Replicas that are wanted.", "namespace", "deployment")
	deploymentPaused      = objectFamilies.gauge("kube_deployment_spec_paused", "1 while its rollouts are paused.", "namespace", "deployment")
	deploymentReplicas    = objectFamilies.gauge("kube_deployment_status_replicas", "Replicas that there are.", "namespace", "deployment")
	deploymentReady       = objectFamilies.gauge("kube_deployment_status_replicas_ready", "Replicas that are ready.", "namespace", "deployment")
	deploymentAvailable   = objectFamilies.gauge("kube_deployment_status_replicas_available", "Replicas that have been ready for minReadySeconds.", "namespace", "deployment")
	deploymentUnavailable = objectFamilies.gauge("kube_deployment_status_replicas_unavailable", "Replicas that are missing or not available.", "namespace", "deployment")
	deploymentUpdated     = objectFamilies.gauge("kube_deployment_status_replicas_updated", "Replicas of the newest revision.", "namespace", "deployment")
	deploymentCondition   = objectFamilies.gauge("kube_deployment_status_condition", "Conditions of the Deployment: 1 for the status that each has.", "namespace", "deployment", "condition", "status")

	nodeInfo          = objectFamilies.gauge("kube_node_info", "What a node is. Always 1.", "node", "kernel_version", "os_image", "container_runtime_version", "kubelet_version", "pod_cidr", "internal_ip")
	nodeCreated       = objectFamilies.gauge("kube_node_created", "Unix time at which the node joined.", "node")
	nodeUnschedulable = objectFamilies.gauge("kube_node_spec_unschedulable", "1 while the node is cordoned.", "node")
	nodeCondition     = objectFamilies.gauge("kube_node_status_condition", "Conditions of the node: 1 for the status that each has.", "node", "condition", "status")
	nodeCapacity      = objectFamilies.gauge("kube_node_status_capacity", "What the node has.", "node", "resource", "unit")
	nodeAllocatable   = objectFamilies.gauge("kube_node_status_allocatable", "What the node has for Pods.", "node", "resource", "unit")
	nodeRequested     = objectFamilies.gauge("skein_node_requested", "What the Pods on the node that have not ended request, with init containers and sidecars as placement counts them.", "node", "resource", "unit")

	namespaceCreated = objectFamilies.gauge("kube_namespace_created", "Unix time at which the Namespace was created.", "namespace")
	namespacePhase   = objectFamilies.gauge("kube_namespace_status_phase", "Phase of the Namespace: 1 for the one that it is in.", "namespace", "phase")

	serviceInfo      = objectFamilies.gauge("kube_service_info", "Address of a Service. Always 1.", "namespace", "service", "uid", "cluster_ip", "external_name", "load_balancer_ip")
	serviceCreated   = objectFamilies.gauge("kube_service_created", "Unix time at which the Service was created.", "namespace", "service", "uid")
	serviceType      = objectFamilies.gauge("kube_service_spec_type", "Type of the Service. Always 1.", "namespace", "service", "uid", "type")
	serviceEndpoints = objectFamilies.gauge("skein_service_endpoints", "Endpoints of a Service, by readiness. Selected Pods that have no address yet count as not ready.", "namespace", "service", "ready")

	budgetHealthy  = objectFamilies.gauge("kube_poddisruptionbudget_status_current_healthy", "Healthy Pods of the PodDisruptionBudget.", "namespace", "poddisruptionbudget")
	budgetDesired  = objectFamilies.gauge("kube_poddisruptionbudget_status_desired_healthy", "Healthy Pods that must stay.", "namespace", "poddisruptionbudget")
	budgetAllowed  = objectFamilies.gauge("kube_poddisruptionbudget_status_pod_disruptions_allowed", "Pods that may be evicted now.", "namespace", "poddisruptionbudget")
	budgetExpected = objectFamilies.gauge("kube_poddisruptionbudget_status_expected_pods", "Pods that the PodDisruptionBudget counts.", "namespace", "poddisruptionbudget")

	claimInfo  = objectFamilies.gauge("kube_persistentvolumeclaim_info", "Class and volume of the PersistentVolumeClaim. Always 1.", "namespace", "persistentvolumeclaim", "storageclass", "volumename")
	claimPhase = objectFamilies.gauge("kube_persistentvolumeclaim_status_phase", "Phase of the PersistentVolumeClaim: 1 for the one that it is in.", "namespace", "persistentvolumeclaim", "phase")
	claimSize  = objectFamilies.gauge("kube_persistentvolumeclaim_resource_requests_storage_bytes", "Storage that the PersistentVolumeClaim requests.", "namespace", "persistentvolumeclaim")

	volumePhase = objectFamilies.gauge("kube_persistentvolume_status_phase", "Phase of the PersistentVolume: 1 for the one that it is in.", "persistentvolume", "phase")

	copyTime = objectFamilies.gauge("skein_volume_copy_timestamp_seconds", "Unix time of the moment that the copy of a claim's data on another node has; 0: there is none yet.", "namespace", "persistentvolumeclaim", "node")

	imageSize = objectFamilies.gauge("skein_image_size_bytes", "Size of an image that the cluster knows, packed.", "image", "digest")
)

// objects tells of the agreed objects. What it does not describe it does not read: of
// Secrets, ConfigMaps and what the cluster keeps for itself their number alone is told.
type objects struct {
	store func() *state.Store
}

func (o *objects) collect(to *sink) {
	store := o.store()
	endpoints := map[state.Key]*[2]int{} // of each Service, unready and ready
	all := map[string][]object.Object{}
	for _, kind := range object.Kinds() {
		rows := store.List(kind.Name, "", "")
		to.tell(objectCount, float64(len(rows)), kind.Name)
		if !told[kind.Name] {
			continue
		}
		list := decodeAll(rows, to)
		all[kind.Name] = list
		for _, obj := range list {
			switch o := obj.(type) {
			case *discoveryv1.EndpointSlice:
				countEndpoints(endpoints, o.Namespace, o.Labels[object.LabelServiceName], o.Endpoints)
				continue
			case *corev1.Service:
				countEndpoints(endpoints, o.Namespace, o.Name, nil)
			case *corev1.PersistentVolume:
				to.copies(store, o)
			}
			to.object(obj)
		}
	}
	countPendingEndpoints(endpoints, all)
	to.requested(all)
	to.quotas(store, all)
	to.backups(store, all[object.KindPersistentVolumeClaim])
	for key, n := range endpoints {
		for ready, count := range n {
			to.tell(serviceEndpoints, float64(count), key.Namespace, key.Name, []string{"false", "true"}[ready])
		}
	}
}

// decodeAll decodes rows. It skips unreadable rows and records their errors in the sink.
func decodeAll(rows []*state.Row, to *sink) []object.Object {
	out := make([]object.Object, 0, len(rows))
	for _, row := range rows {
		obj, err := object.DecodeAny(row)
		if err != nil {
			to.fail(err)
			continue
		}
		out = append(out, obj)
	}
	return out
}

// told are the kinds that have metrics of their own.
var told = map[string]bool{
	object.KindPod: true, object.KindDeployment: true, object.KindNode: true, object.KindNamespace: true, object.KindService: true,
	object.KindEndpointSlice: true, object.KindPodDisruptionBudget: true, object.KindImage: true,
	object.KindHorizontalPodAutoscaler: true, object.KindPersistentVolumeClaim: true, object.KindPersistentVolume: true,
	object.KindJob: true, object.KindCronJob: true, object.KindDaemonSet: true, object.KindStatefulSet: true, object.KindReplicaSet: true,
	object.KindReplicationController: true, object.KindResourceQuota: true,
}

// object tells of one.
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
		s.tell(serviceInfo, 1, o.Namespace, o.Name, uid, o.Spec.ClusterIP, o.Spec.ExternalName, "")
		s.created(serviceCreated, o, o.Namespace, o.Name, uid)
		s.tell(serviceType, 1, o.Namespace, o.Name, uid, string(o.Spec.Type))
	case *policyv1.PodDisruptionBudget:
		s.tell(budgetHealthy, float64(o.Status.CurrentHealthy), o.Namespace, o.Name)
		s.tell(budgetDesired, float64(o.Status.DesiredHealthy), o.Namespace, o.Name)
		s.tell(budgetAllowed, float64(o.Status.DisruptionsAllowed), o.Namespace, o.Name)
		s.tell(budgetExpected, float64(o.Status.ExpectedPods), o.Namespace, o.Name)
	case *autoscalingv2.HorizontalPodAutoscaler:
		s.autoscaler(o)
	case *corev1.PersistentVolumeClaim:
		s.claim(o)
	case *corev1.PersistentVolume:
		s.oneOf(volumePhase, string(o.Status.Phase), volumePhases, o.Name)
	case *object.Image:
		s.tell(imageSize, float64(o.Spec.Size), o.Spec.Reference, o.Spec.Digest)
	}
}

var volumePhases = []string{
	string(corev1.VolumePending), string(corev1.VolumeAvailable), string(corev1.VolumeBound), string(corev1.VolumeReleased), string(corev1.VolumeFailed),
}

func (s *sink) copies(store *state.Store, v *corev1.PersistentVolume) {
	recorded, err := object.VolumeStateOf(store, v)
	if err != nil {
		s.fail(err)
	}
	if _, released := storage.KeptUntil(v); released || v.Spec.ClaimRef == nil {
		return
	}
	for _, c := range recorded.Copies {
		at := 0.0
		if !c.At.IsZero() {
			at = unixTime(c.At)
		}
		s.tell(copyTime, at, v.Spec.ClaimRef.Namespace, v.Spec.ClaimRef.Name, c.Node)
	}
}

func (s *sink) claim(c *corev1.PersistentVolumeClaim) {
	class := ""
	if c.Spec.StorageClassName != nil {
		class = *c.Spec.StorageClassName
	}
	s.tell(claimInfo, 1, c.Namespace, c.Name, class, c.Spec.VolumeName)
	phases := []string{string(corev1.ClaimPending), string(corev1.ClaimBound), string(corev1.ClaimLost)}
	s.oneOf(claimPhase, string(c.Status.Phase), phases, c.Namespace, c.Name)
	s.tell(claimSize, number(*c.Spec.Resources.Requests.Storage()), c.Namespace, c.Name)
}

func (s *sink) created(f *family, obj object.Object, labels ...string) {
	at := obj.GetCreationTimestamp()
	s.time(f, &at, labels...)
}

// time tells of a time, if there is one.
func (s *sink) time(f *family, at *metav1.Time, labels ...string) {
	if !at.IsZero() {
		s.tell(f, unixTime(at.Time), labels...)
	}
}

// given tells of a number, if there is one.
func (s *sink) given(f *family, n *int32, labels ...string) {
	if n != nil {
		s.tell(f, float64(*n), labels...)
	}
}

// owners tells of each owner of an object, or that it has none.
func (s *sink) owners(f *family, obj object.Object) {
	if len(obj.GetOwnerReferences()) == 0 {
		s.tell(f, 1, obj.GetNamespace(), obj.GetName(), "", "", "")
	}
	for _, o := range obj.GetOwnerReferences() {
		s.tell(f, 1, obj.GetNamespace(), obj.GetName(), o.Kind, o.Name, strconv.FormatBool(o.Controller != nil && *o.Controller))
	}
}

func unixTime(t time.Time) float64 { return float64(t.UnixMilli()) / 1000 }

func (s *sink) deployment(d *appsv1.Deployment) {
	labels := []string{d.Namespace, d.Name}
	s.created(deploymentCreated, d, labels...)
	s.tell(deploymentGeneration, float64(d.Generation), labels...)
	s.tell(deploymentObserved, float64(d.Status.ObservedGeneration), labels...)
	s.given(deploymentWanted, d.Spec.Replicas, labels...)
	s.tell(deploymentPaused, truth(d.Spec.Paused), labels...)
	s.tell(deploymentReplicas, float64(d.Status.Replicas), labels...)
	s.tell(deploymentReady, float64(d.Status.ReadyReplicas), labels...)
	s.tell(deploymentAvailable, float64(d.Status.AvailableReplicas), labels...)
	s.tell(deploymentUnavailable, float64(d.Status.UnavailableReplicas), labels...)
	s.tell(deploymentUpdated, float64(d.Status.UpdatedReplicas), labels...)
	for _, c := range d.Status.Conditions {
		s.oneOf(deploymentCondition, strings.ToLower(string(c.Status)), statuses, d.Namespace, d.Name, string(c.Type))
	}
}

// statuses are those that a condition may have.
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
	s.tell(nodeInfo, 1, n.Name, i.KernelVersion, i.OSImage, i.ContainerRuntimeVersion, i.KubeletVersion, n.Spec.PodCIDR, address)
	s.created(nodeCreated, n, n.Name)
	s.tell(nodeUnschedulable, truth(n.Spec.Unschedulable), n.Name)
	for _, c := range n.Status.Conditions {
		s.oneOf(nodeCondition, strings.ToLower(string(c.Status)), statuses, n.Name, string(c.Type))
	}
	s.resources(nodeCapacity, n.Status.Capacity, n.Name)
	s.resources(nodeAllocatable, n.Status.Allocatable, n.Name)
}

// requested tells for each node how much of it is taken.
func (s *sink) requested(all map[string][]object.Object) {
	byNode := map[string]podspec.Amounts{}
	for _, obj := range all[object.KindPod] {
		if p, is := obj.(*corev1.Pod); is && !core.PodFinished(p) {
			sum, more := byNode[p.Spec.NodeName], podspec.Requests(&p.Spec)
			byNode[p.Spec.NodeName] = podspec.Amounts{CPU: sum.CPU + more.CPU, Memory: sum.Memory + more.Memory, Disk: sum.Disk + more.Disk}
		}
	}
	for _, node := range all[object.KindNode] {
		sum := byNode[node.GetName()]
		s.tell(nodeRequested, float64(sum.CPU)/1000, node.GetName(), "cpu", "core")
		s.tell(nodeRequested, float64(sum.Memory), node.GetName(), "memory", "byte")
		s.tell(nodeRequested, float64(sum.Disk), node.GetName(), "ephemeral_storage", "byte")
	}
}

// underscores spells the name of a resource as kube-state-metrics does.
var underscores = strings.NewReplacer("-", "_", ".", "_", "/", "_")

// resources tells amounts in the units that kube-state-metrics uses.
func (s *sink) resources(f *family, list corev1.ResourceList, labels ...string) {
	for name, amount := range list {
		unit := "integer"
		switch name {
		case corev1.ResourceCPU:
			unit = "core"
		case corev1.ResourceMemory, corev1.ResourceEphemeralStorage, corev1.ResourceStorage:
			unit = "byte"
		}
		s.tell(f, number(amount), append(labels[:len(labels):len(labels)], underscores.Replace(string(name)), unit)...)
	}
}

func number(q resource.Quantity) float64 { return q.AsApproximateFloat64() }

// countEndpoints counts some of a Service, unready and ready.
func countEndpoints(to map[state.Key]*[2]int, namespace, service string, endpoints []discoveryv1.Endpoint) {
	key := state.Key{Namespace: namespace, Name: service}
	if to[key] == nil {
		to[key] = &[2]int{}
	}
	for _, e := range endpoints {
		ready := 0
		if e.Conditions.Ready == nil || *e.Conditions.Ready {
			ready = 1
		}
		to[key][ready]++
	}
}

// countPendingEndpoints counts selected Pods that no EndpointSlice lists yet as unready endpoints.
// Without them, a Service whose Pods are all Pending looks like one that is scaled to zero.
func countPendingEndpoints(to map[state.Key]*[2]int, all map[string][]object.Object) {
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
				to[state.Key{Namespace: svc.Namespace, Name: svc.Name}][0]++
			}
		}
	}
}
