package metrics

import (
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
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

	replicaSetCreated    = workloadFamilies.gauge("kube_replicaset_created", "Unix time at which the ReplicaSet was created.", "namespace", "replicaset")
	replicaSetOwner      = workloadFamilies.gauge("kube_replicaset_owner", "Owner of the ReplicaSet; without one the labels are empty. Always 1.", "namespace", "replicaset", "owner_kind", "owner_name", "owner_is_controller")
	replicaSetGeneration = workloadFamilies.gauge("kube_replicaset_metadata_generation", "Generation of the ReplicaSet's spec.", "namespace", "replicaset")
	replicaSetObserved   = workloadFamilies.gauge("kube_replicaset_status_observed_generation", "Generation that its controller has acted on.", "namespace", "replicaset")
	replicaSetWanted     = workloadFamilies.gauge("kube_replicaset_spec_replicas", "Replicas that are wanted.", "namespace", "replicaset")
	replicaSetReplicas   = workloadFamilies.gauge("kube_replicaset_status_replicas", "Replicas that there are.", "namespace", "replicaset")
	replicaSetLabeled    = workloadFamilies.gauge("kube_replicaset_status_fully_labeled_replicas", "Replicas with all labels of the template.", "namespace", "replicaset")
	replicaSetReady      = workloadFamilies.gauge("kube_replicaset_status_ready_replicas", "Replicas that are ready.", "namespace", "replicaset")

	replicationCreated    = workloadFamilies.gauge("kube_replicationcontroller_created", "Unix time at which the ReplicationController was created.", "namespace", "replicationcontroller")
	replicationOwner      = workloadFamilies.gauge("kube_replicationcontroller_owner", "Owner of the ReplicationController; without one the labels are empty. Always 1.", "namespace", "replicationcontroller", "owner_kind", "owner_name", "owner_is_controller")
	replicationGeneration = workloadFamilies.gauge("kube_replicationcontroller_metadata_generation", "Generation of the ReplicationController's spec.", "namespace", "replicationcontroller")
	replicationObserved   = workloadFamilies.gauge("kube_replicationcontroller_status_observed_generation", "Generation that its controller has acted on.", "namespace", "replicationcontroller")
	replicationWanted     = workloadFamilies.gauge("kube_replicationcontroller_spec_replicas", "Replicas that are wanted.", "namespace", "replicationcontroller")
	replicationReplicas   = workloadFamilies.gauge("kube_replicationcontroller_status_replicas", "Replicas that there are.", "namespace", "replicationcontroller")
	replicationLabeled    = workloadFamilies.gauge("kube_replicationcontroller_status_fully_labeled_replicas", "Replicas with all labels of the template.", "namespace", "replicationcontroller")
	replicationReady      = workloadFamilies.gauge("kube_replicationcontroller_status_ready_replicas", "Replicas that are ready.", "namespace", "replicationcontroller")
	replicationAvailable  = workloadFamilies.gauge("kube_replicationcontroller_status_available_replicas", "Replicas that have been ready for minReadySeconds.", "namespace", "replicationcontroller")
)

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

func (s *sink) replicaSet(r *appsv1.ReplicaSet) {
	labels := []string{r.Namespace, r.Name}
	s.created(replicaSetCreated, r, labels...)
	s.owners(replicaSetOwner, r)
	s.tell(replicaSetGeneration, float64(r.Generation), labels...)
	s.tell(replicaSetObserved, float64(r.Status.ObservedGeneration), labels...)
	s.given(replicaSetWanted, r.Spec.Replicas, labels...)
	s.tell(replicaSetReplicas, float64(r.Status.Replicas), labels...)
	s.tell(replicaSetLabeled, float64(r.Status.FullyLabeledReplicas), labels...)
	s.tell(replicaSetReady, float64(r.Status.ReadyReplicas), labels...)
}

func (s *sink) replicationController(r *corev1.ReplicationController) {
	labels := []string{r.Namespace, r.Name}
	s.created(replicationCreated, r, labels...)
	s.owners(replicationOwner, r)
	s.tell(replicationGeneration, float64(r.Generation), labels...)
	s.tell(replicationObserved, float64(r.Status.ObservedGeneration), labels...)
	s.given(replicationWanted, r.Spec.Replicas, labels...)
	s.tell(replicationReplicas, float64(r.Status.Replicas), labels...)
	s.tell(replicationLabeled, float64(r.Status.FullyLabeledReplicas), labels...)
	s.tell(replicationReady, float64(r.Status.ReadyReplicas), labels...)
	s.tell(replicationAvailable, float64(r.Status.AvailableReplicas), labels...)
}
