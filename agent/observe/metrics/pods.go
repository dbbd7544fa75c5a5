package metrics

import (
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

var (
	podFamilies families

	podInfo      = podFamilies.gauge("kube_pod_info", "Node, addresses and controller of the Pod. Always 1.", "namespace", "pod", "uid", "node", "host_ip", "pod_ip", "created_by_kind", "created_by_name", "host_network")
	podCreated   = podFamilies.gauge("kube_pod_created", "Unix time at which the Pod was created.", "namespace", "pod", "uid")
	podStarted   = podFamilies.gauge("kube_pod_start_time", "Unix time at which the node accepted the Pod.", "namespace", "pod", "uid")
	podOwner     = podFamilies.gauge("kube_pod_owner", "Owner of the Pod. Always 1.", "namespace", "pod", "uid", "owner_kind", "owner_name", "owner_is_controller")
	podPhase     = podFamilies.gauge("kube_pod_status_phase", "Phase of the Pod: 1 for the current phase.", "namespace", "pod", "uid", "phase")
	podReady     = podFamilies.gauge("kube_pod_status_ready", "Ready condition of the Pod: 1 for the current status.", "namespace", "pod", "uid", "condition")
	podScheduled = podFamilies.gauge("kube_pod_status_scheduled", "PodScheduled condition of the Pod: 1 for the current status.", "namespace", "pod", "uid", "condition")

	containerInfo             = podFamilies.gauge("kube_pod_container_info", "Image of a container. Always 1.", "namespace", "pod", "uid", "container", "image_spec", "image", "image_id", "container_id")
	containerReady            = podFamilies.gauge("kube_pod_container_status_ready", "1 while the container is ready.", "namespace", "pod", "uid", "container")
	containerRestarts         = podFamilies.counter("kube_pod_container_status_restarts_total", "Restarts of the container.", "namespace", "pod", "uid", "container")
	containerRunning          = podFamilies.gauge("kube_pod_container_status_running", "1 while the container is running.", "namespace", "pod", "uid", "container")
	containerStarted          = podFamilies.gauge("kube_pod_container_state_started", "Unix time at which the container started.", "namespace", "pod", "uid", "container")
	containerWaiting          = podFamilies.gauge("kube_pod_container_status_waiting", "1 while the container is waiting to start.", "namespace", "pod", "uid", "container")
	containerWaitingReason    = podFamilies.gauge("kube_pod_container_status_waiting_reason", "Reason that the container is waiting. Always 1.", "namespace", "pod", "uid", "container", "reason")
	containerTerminated       = podFamilies.gauge("kube_pod_container_status_terminated", "1 once the container has terminated and will not be restarted.", "namespace", "pod", "uid", "container")
	containerTerminatedReason = podFamilies.gauge("kube_pod_container_status_terminated_reason", "Reason that the container terminated. Always 1.", "namespace", "pod", "uid", "container", "reason")
	containerLastReason       = podFamilies.gauge("kube_pod_container_status_last_terminated_reason", "Reason for the container's previous termination. Always 1.", "namespace", "pod", "uid", "container", "reason")
	containerLastCode         = podFamilies.gauge("kube_pod_container_status_last_terminated_exitcode", "Exit code of the container's previous termination.", "namespace", "pod", "uid", "container")
	containerRequests         = podFamilies.gauge("kube_pod_container_resource_requests", "Resource requests of the container.", "namespace", "pod", "uid", "container", "node", "resource", "unit")
	containerLimits           = podFamilies.gauge("kube_pod_container_resource_limits", "Resource limits of the container.", "namespace", "pod", "uid", "container", "node", "resource", "unit")

	initRestarts      = podFamilies.counter("kube_pod_init_container_status_restarts_total", "Restarts of the init container or sidecar.", "namespace", "pod", "uid", "container")
	initWaitingReason = podFamilies.gauge("kube_pod_init_container_status_waiting_reason", "Reason that the init container or sidecar is waiting. Always 1.", "namespace", "pod", "uid", "container", "reason")
)

var phases = []string{
	string(corev1.PodPending), string(corev1.PodRunning), string(corev1.PodSucceeded), string(corev1.PodFailed), string(corev1.PodUnknown),
}

func (s *sink) pod(p *corev1.Pod) {
	uid := string(p.UID)
	owner := metav1.GetControllerOfNoCopy(p)
	if owner == nil {
		owner = &metav1.OwnerReference{Kind: "<none>", Name: "<none>"} // as in kube-state-metrics
	}
	s.emit(podInfo, 1, p.Namespace, p.Name, uid, p.Spec.NodeName, p.Status.HostIP, p.Status.PodIP, owner.Kind, owner.Name, strconv.FormatBool(p.Spec.HostNetwork))
	for _, o := range p.OwnerReferences {
		s.emit(podOwner, 1, p.Namespace, p.Name, uid, o.Kind, o.Name, strconv.FormatBool(o.Controller != nil && *o.Controller))
	}
	s.created(podCreated, p, p.Namespace, p.Name, uid)
	s.time(podStarted, p.Status.StartTime, p.Namespace, p.Name, uid)
	phase := string(p.Status.Phase)
	if phase == "" {
		phase = string(corev1.PodPending)
	}
	s.oneOf(podPhase, phase, phases, p.Namespace, p.Name, uid)
	for _, c := range p.Status.Conditions {
		f := map[corev1.PodConditionType]*family{corev1.PodReady: podReady, corev1.PodScheduled: podScheduled}[c.Type]
		if f != nil {
			s.oneOf(f, strings.ToLower(string(c.Status)), statuses, p.Namespace, p.Name, uid)
		}
	}
	images := map[string]string{}
	for _, c := range p.Spec.Containers {
		images[c.Name] = c.Image
		s.resources(containerRequests, c.Resources.Requests, p.Namespace, p.Name, uid, c.Name, p.Spec.NodeName)
		s.resources(containerLimits, c.Resources.Limits, p.Namespace, p.Name, uid, c.Name, p.Spec.NodeName)
	}
	for i := range p.Status.ContainerStatuses {
		s.container(p, &p.Status.ContainerStatuses[i], images)
	}
	for i := range p.Status.InitContainerStatuses {
		c := &p.Status.InitContainerStatuses[i]
		s.emit(initRestarts, float64(c.RestartCount), p.Namespace, p.Name, uid, c.Name)
		if w := c.State.Waiting; w != nil && w.Reason != "" {
			s.emit(initWaitingReason, 1, p.Namespace, p.Name, uid, c.Name, w.Reason)
		}
	}
}

func (s *sink) container(p *corev1.Pod, c *corev1.ContainerStatus, images map[string]string) {
	labels := []string{p.Namespace, p.Name, string(p.UID), c.Name}
	s.emit(containerInfo, 1, append(labels, images[c.Name], c.Image, c.ImageID, c.ContainerID)...)
	s.emit(containerReady, boolToFloat(c.Ready), labels...)
	s.emit(containerRestarts, float64(c.RestartCount), labels...)
	s.emit(containerRunning, boolToFloat(c.State.Running != nil), labels...)
	s.emit(containerWaiting, boolToFloat(c.State.Waiting != nil), labels...)
	s.emit(containerTerminated, boolToFloat(c.State.Terminated != nil), labels...)
	if r := c.State.Running; r != nil && !r.StartedAt.IsZero() {
		s.emit(containerStarted, unixTime(r.StartedAt.Time), labels...)
	}
	if w := c.State.Waiting; w != nil && w.Reason != "" {
		s.emit(containerWaitingReason, 1, append(labels, w.Reason)...)
	}
	if e := c.State.Terminated; e != nil && e.Reason != "" {
		s.emit(containerTerminatedReason, 1, append(labels, e.Reason)...)
	}
	if e := c.LastTerminationState.Terminated; e != nil {
		s.emit(containerLastCode, float64(e.ExitCode), labels...)
		if e.Reason != "" {
			s.emit(containerLastReason, 1, append(labels, e.Reason)...)
		}
	}
}
