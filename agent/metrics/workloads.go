package metrics

import (
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
)

var (
	workloadFamilies families

	daemonCreated     = workloadFamilies.gauge("kube_daemonset_created", "Unix time at which the DaemonSet was created.", "namespace", "daemonset")
	daemonGeneration  = workloadFamilies.gauge("kube_daemonset_metadata_generation", "Generation of the DaemonSet's spec.", "namespace", "daemonset")
	daemonObserved    = workloadFamilies.gauge("kube_daemonset_status_observed_generation", "Generation that its controller has acted on.", "namespace", "daemonset")
	daemonWanted      = workloadFamilies.gauge("kube_daemonset_status_desired_number_scheduled", "Nodes that are to have a Pod of it.", "namespace", "daemonset")
	daemonCurrent     = workloadFamilies.gauge("kube_daemonset_status_current_number_scheduled", "Those of them that have one.", "namespace", "daemonset")
	daemonUpdated     = workloadFamilies.gauge("kube_daemonset_status_updated_number_scheduled", "Nodes whose Pod is of the newest revision.", "namespace", "daemonset")
	daemonReady       = workloadFamilies.gauge("kube_daemonset_status_number_ready", "Nodes whose Pod is ready.", "namespace", "daemonset")
	daemonAvailable   = workloadFamilies.gauge("kube_daemonset_status_number_available", "Nodes whose Pod has been ready for minReadySeconds.", "namespace", "daemonset")
	daemonUnavailable = workloadFamilies.gauge("kube_daemonset_status_number_unavailable", "Nodes whose Pod is missing or not available.", "namespace", "daemonset")
	daemonMisplaced   = workloadFamilies.gauge("kube_daemonset_status_number_misscheduled", "Nodes that have a Pod of it and are not to.", "namespace", "daemonset")

	statefulCreated         = workloadFamilies.gauge("kube_statefulset_created", "Unix time at which the StatefulSet was created.", "namespace", "statefulset")
	statefulGeneration      = workloadFamilies.gauge("kube_statefulset_metadata_generation", "Generation of the StatefulSet's spec.", "namespace", "statefulset")
	statefulObserved        = workloadFamilies.gauge("kube_statefulset_status_observed_generation", "Generation that its controller has acted on.", "namespace", "statefulset")
	statefulWanted          = workloadFamilies.gauge("kube_statefulset_replicas", "Replicas that are wanted.", "namespace", "statefulset")
	statefulReplicas        = workloadFamilies.gauge("kube_statefulset_status_replicas", "Replicas that there are.", "namespace", "statefulset")
	statefulReady           = workloadFamilies.gauge("kube_statefulset_status_replicas_ready", "Replicas that are ready.", "namespace", "statefulset")
	statefulAvailable       = workloadFamilies.gauge("kube_statefulset_status_replicas_available", "Replicas that have been ready for minReadySeconds.", "namespace", "statefulset")
	statefulCurrent         = workloadFamilies.gauge("kube_statefulset_status_replicas_current", "Replicas of the current revision.", "namespace", "statefulset")
	statefulUpdated         = workloadFamilies.gauge("kube_statefulset_status_replicas_updated", "Replicas of the newest revision.", "namespace", "statefulset")
	statefulCurrentRevision = workloadFamilies.gauge("kube_statefulset_status_current_revision", "Revision from which a rollout starts. Always 1.", "namespace", "statefulset", "revision")
	statefulUpdateRevision  = workloadFamilies.gauge("kube_statefulset_status_update_revision", "Revision to which a rollout leads. Always 1.", "namespace", "statefulset", "revision")

	replicaSets            = newReplicaFamilies("ReplicaSet")
	replicationControllers = newReplicaFamilies("ReplicationController")
	replicationAvailable   = workloadFamilies.gauge("kube_replicationcontroller_status_available_replicas", "Replicas that have been ready for minReadySeconds.", "namespace", "replicationcontroller")
)

// replicaFamilies are those that ReplicaSets and ReplicationControllers have alike.
type replicaFamilies struct {
	created, owner, generation, observed, wanted, replicas, labeled, ready *family
}

func newReplicaFamilies(kind string) *replicaFamilies {
	label := strings.ToLower(kind)
	gauge := func(name, help string, more ...string) *family {
		return workloadFamilies.gauge("kube_"+label+"_"+name, help, append([]string{"namespace", label}, more...)...)
	}
	return &replicaFamilies{
		created:    gauge("created", "Unix time at which the "+kind+" was created."),
		owner:      gauge("owner", "Owner of the "+kind+"; without one the labels are empty. Always 1.", "owner_kind", "owner_name", "owner_is_controller"),
		generation: gauge("metadata_generation", "Generation of the "+kind+"'s spec."),
		observed:   gauge("status_observed_generation", "Generation that its controller has acted on."),
		wanted:     gauge("spec_replicas", "Replicas that are wanted."),
		replicas:   gauge("status_replicas", "Replicas that there are."),
		labeled:    gauge("status_fully_labeled_replicas", "Replicas with all labels of the template."),
		ready:      gauge("status_ready_replicas", "Replicas that are ready."),
	}
}

func (s *sink) daemonSet(d *appsv1.DaemonSet) {
	labels := []string{d.Namespace, d.Name}
	s.created(daemonCreated, d, labels...)
	s.tell(daemonGeneration, float64(d.Generation), labels...)
	s.tell(daemonObserved, float64(d.Status.ObservedGeneration), labels...)
	s.tell(daemonWanted, float64(d.Status.DesiredNumberScheduled), labels...)
	s.tell(daemonCurrent, float64(d.Status.CurrentNumberScheduled), labels...)
	s.tell(daemonUpdated, float64(d.Status.UpdatedNumberScheduled), labels...)
	s.tell(daemonReady, float64(d.Status.NumberReady), labels...)
	s.tell(daemonAvailable, float64(d.Status.NumberAvailable), labels...)
	s.tell(daemonUnavailable, float64(d.Status.NumberUnavailable), labels...)
	s.tell(daemonMisplaced, float64(d.Status.NumberMisscheduled), labels...)
}

func (s *sink) statefulSet(set *appsv1.StatefulSet) {
	labels := []string{set.Namespace, set.Name}
	s.created(statefulCreated, set, labels...)
	s.tell(statefulGeneration, float64(set.Generation), labels...)
	s.given(statefulWanted, set.Spec.Replicas, labels...)
	s.tell(statefulObserved, float64(set.Status.ObservedGeneration), labels...)
	s.tell(statefulReplicas, float64(set.Status.Replicas), labels...)
	s.tell(statefulReady, float64(set.Status.ReadyReplicas), labels...)
	s.tell(statefulAvailable, float64(set.Status.AvailableReplicas), labels...)
	s.tell(statefulCurrent, float64(set.Status.CurrentReplicas), labels...)
	s.tell(statefulUpdated, float64(set.Status.UpdatedReplicas), labels...)
	s.tell(statefulCurrentRevision, 1, set.Namespace, set.Name, set.Status.CurrentRevision)
	s.tell(statefulUpdateRevision, 1, set.Namespace, set.Name, set.Status.UpdateRevision)
}

func (s *sink) replicas(f *replicaFamilies, obj object.Object, wanted *int32, status *appsv1.ReplicaSetStatus) {
	labels := []string{obj.GetNamespace(), obj.GetName()}
	s.created(f.created, obj, labels...)
	s.owners(f.owner, obj)
	s.tell(f.generation, float64(obj.GetGeneration()), labels...)
	s.tell(f.observed, float64(status.ObservedGeneration), labels...)
	s.given(f.wanted, wanted, labels...)
	s.tell(f.replicas, float64(status.Replicas), labels...)
	s.tell(f.labeled, float64(status.FullyLabeledReplicas), labels...)
	s.tell(f.ready, float64(status.ReadyReplicas), labels...)
}

func (s *sink) replicationController(r *corev1.ReplicationController) {
	s.replicas(replicationControllers, r, r.Spec.Replicas, &appsv1.ReplicaSetStatus{
		ObservedGeneration: r.Status.ObservedGeneration, Replicas: r.Status.Replicas,
		FullyLabeledReplicas: r.Status.FullyLabeledReplicas, ReadyReplicas: r.Status.ReadyReplicas,
	})
	s.tell(replicationAvailable, float64(r.Status.AvailableReplicas), r.Namespace, r.Name)
}
