package metrics

import (
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
)

var (
	workloadFamilies families

	daemonCreated      = workloadFamilies.gauge("kube_daemonset_created", "Unix time at which the DaemonSet was created.", "namespace", "daemonset")
	daemonGeneration   = workloadFamilies.gauge("kube_daemonset_metadata_generation", "Generation of the DaemonSet's spec.", "namespace", "daemonset")
	daemonObserved     = workloadFamilies.gauge("kube_daemonset_status_observed_generation", "Generation last observed by the controller.", "namespace", "daemonset")
	daemonDesired      = workloadFamilies.gauge("kube_daemonset_status_desired_number_scheduled", "Number of nodes that should run the DaemonSet's Pod.", "namespace", "daemonset")
	daemonCurrent      = workloadFamilies.gauge("kube_daemonset_status_current_number_scheduled", "Number of nodes that run the DaemonSet's Pod and are supposed to.", "namespace", "daemonset")
	daemonUpdated      = workloadFamilies.gauge("kube_daemonset_status_updated_number_scheduled", "Number of nodes whose Pod is at the latest revision.", "namespace", "daemonset")
	daemonReady        = workloadFamilies.gauge("kube_daemonset_status_number_ready", "Number of nodes whose Pod is ready.", "namespace", "daemonset")
	daemonAvailable    = workloadFamilies.gauge("kube_daemonset_status_number_available", "Number of nodes whose Pod has been ready for minReadySeconds.", "namespace", "daemonset")
	daemonUnavailable  = workloadFamilies.gauge("kube_daemonset_status_number_unavailable", "Number of nodes whose Pod is missing or unavailable.", "namespace", "daemonset")
	daemonMisscheduled = workloadFamilies.gauge("kube_daemonset_status_number_misscheduled", "Number of nodes that run the DaemonSet's Pod but should not.", "namespace", "daemonset")

	statefulCreated         = workloadFamilies.gauge("kube_statefulset_created", "Unix time at which the StatefulSet was created.", "namespace", "statefulset")
	statefulGeneration      = workloadFamilies.gauge("kube_statefulset_metadata_generation", "Generation of the StatefulSet's spec.", "namespace", "statefulset")
	statefulObserved        = workloadFamilies.gauge("kube_statefulset_status_observed_generation", "Generation last observed by the controller.", "namespace", "statefulset")
	statefulDesired         = workloadFamilies.gauge("kube_statefulset_replicas", "Desired number of replicas.", "namespace", "statefulset")
	statefulReplicas        = workloadFamilies.gauge("kube_statefulset_status_replicas", "Current number of replicas.", "namespace", "statefulset")
	statefulReady           = workloadFamilies.gauge("kube_statefulset_status_replicas_ready", "Number of ready replicas.", "namespace", "statefulset")
	statefulAvailable       = workloadFamilies.gauge("kube_statefulset_status_replicas_available", "Number of replicas that have been ready for minReadySeconds.", "namespace", "statefulset")
	statefulCurrent         = workloadFamilies.gauge("kube_statefulset_status_replicas_current", "Number of replicas at the current revision.", "namespace", "statefulset")
	statefulUpdated         = workloadFamilies.gauge("kube_statefulset_status_replicas_updated", "Number of replicas at the latest revision.", "namespace", "statefulset")
	statefulCurrentRevision = workloadFamilies.gauge("kube_statefulset_status_current_revision", "Revision that a rollout starts from. Always 1.", "namespace", "statefulset", "revision")
	statefulUpdateRevision  = workloadFamilies.gauge("kube_statefulset_status_update_revision", "Target revision of a rollout. Always 1.", "namespace", "statefulset", "revision")

	replicaSets            = newReplicaFamilies("ReplicaSet")
	replicationControllers = newReplicaFamilies("ReplicationController")
	replicationAvailable   = workloadFamilies.gauge("kube_replicationcontroller_status_available_replicas", "Number of replicas that have been ready for minReadySeconds.", "namespace", "replicationcontroller")
)

// replicaFamilies holds the metrics common to ReplicaSets and ReplicationControllers.
type replicaFamilies struct {
	created, owner, generation, observed, desired, replicas, labeled, ready *family
}

func newReplicaFamilies(kind string) *replicaFamilies {
	label := strings.ToLower(kind)
	gauge := func(name, help string, extraLabels ...string) *family {
		return workloadFamilies.gauge("kube_"+label+"_"+name, help, append([]string{"namespace", label}, extraLabels...)...)
	}
	return &replicaFamilies{
		created:    gauge("created", "Unix time at which the "+kind+" was created."),
		owner:      gauge("owner", "Owner of the "+kind+". The owner labels are empty if it has none. Always 1.", "owner_kind", "owner_name", "owner_is_controller"),
		generation: gauge("metadata_generation", "Generation of the "+kind+"'s spec."),
		observed:   gauge("status_observed_generation", "Generation last observed by the controller."),
		desired:    gauge("spec_replicas", "Desired number of replicas."),
		replicas:   gauge("status_replicas", "Current number of replicas."),
		labeled:    gauge("status_fully_labeled_replicas", "Number of replicas that have all of the template's labels."),
		ready:      gauge("status_ready_replicas", "Number of ready replicas."),
	}
}

func (s *sink) daemonSet(d *appsv1.DaemonSet) {
	labels := []string{d.Namespace, d.Name}
	s.created(daemonCreated, d, labels...)
	s.emit(daemonGeneration, float64(d.Generation), labels...)
	s.emit(daemonObserved, float64(d.Status.ObservedGeneration), labels...)
	s.emit(daemonDesired, float64(d.Status.DesiredNumberScheduled), labels...)
	s.emit(daemonCurrent, float64(d.Status.CurrentNumberScheduled), labels...)
	s.emit(daemonUpdated, float64(d.Status.UpdatedNumberScheduled), labels...)
	s.emit(daemonReady, float64(d.Status.NumberReady), labels...)
	s.emit(daemonAvailable, float64(d.Status.NumberAvailable), labels...)
	s.emit(daemonUnavailable, float64(d.Status.NumberUnavailable), labels...)
	s.emit(daemonMisscheduled, float64(d.Status.NumberMisscheduled), labels...)
}

func (s *sink) statefulSet(set *appsv1.StatefulSet) {
	labels := []string{set.Namespace, set.Name}
	s.created(statefulCreated, set, labels...)
	s.emit(statefulGeneration, float64(set.Generation), labels...)
	s.optional(statefulDesired, set.Spec.Replicas, labels...)
	s.emit(statefulObserved, float64(set.Status.ObservedGeneration), labels...)
	s.emit(statefulReplicas, float64(set.Status.Replicas), labels...)
	s.emit(statefulReady, float64(set.Status.ReadyReplicas), labels...)
	s.emit(statefulAvailable, float64(set.Status.AvailableReplicas), labels...)
	s.emit(statefulCurrent, float64(set.Status.CurrentReplicas), labels...)
	s.emit(statefulUpdated, float64(set.Status.UpdatedReplicas), labels...)
	s.emit(statefulCurrentRevision, 1, set.Namespace, set.Name, set.Status.CurrentRevision)
	s.emit(statefulUpdateRevision, 1, set.Namespace, set.Name, set.Status.UpdateRevision)
}

func (s *sink) replicas(f *replicaFamilies, obj object.Object, desired *int32, status *appsv1.ReplicaSetStatus) {
	labels := []string{obj.GetNamespace(), obj.GetName()}
	s.created(f.created, obj, labels...)
	s.owners(f.owner, obj)
	s.emit(f.generation, float64(obj.GetGeneration()), labels...)
	s.emit(f.observed, float64(status.ObservedGeneration), labels...)
	s.optional(f.desired, desired, labels...)
	s.emit(f.replicas, float64(status.Replicas), labels...)
	s.emit(f.labeled, float64(status.FullyLabeledReplicas), labels...)
	s.emit(f.ready, float64(status.ReadyReplicas), labels...)
}

func (s *sink) replicationController(r *corev1.ReplicationController) {
	s.replicas(replicationControllers, r, r.Spec.Replicas, &appsv1.ReplicaSetStatus{
		ObservedGeneration: r.Status.ObservedGeneration, Replicas: r.Status.Replicas,
		FullyLabeledReplicas: r.Status.FullyLabeledReplicas, ReadyReplicas: r.Status.ReadyReplicas,
	})
	s.emit(replicationAvailable, float64(r.Status.AvailableReplicas), r.Namespace, r.Name)
}
