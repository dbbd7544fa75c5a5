package metrics

import (
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

var (
	podFamilies families

	podInfo      = podFamilies.gauge("kube_pod_info", "Where a Pod runs and what made it. Always 1.", "namespace", "pod", "uid", "node", "host_ip", "pod_ip", "created_by_kind", "created_by_name", "host_network")
	podCreated   = podFamilies.gauge("kube_pod_created", "Unix time at which the Pod was created.", "namespace", "pod", "uid")
	podStarted   = podFamilies.gauge("kube_pod_start_time", "Unix time at which its node took the Pod.", "namespace", "pod", "uid")
	podOwner     = podFamilies.gauge("kube_pod_owner", "Owner of the Pod. Always 1.", "namespace", "pod", "uid", "owner_kind", "owner_name", "owner_is_controller")
	podPhase     = podFamilies.gauge("kube_pod_status_phase", "Phase of the Pod: 1 for the one that it is in.", "namespace", "pod", "uid", "phase")
	podReady     = podFamilies.gauge("kube_pod_status_ready", "Whether the Pod is ready: 1 for the answer.", "namespace", "pod", "uid", "condition")
	podScheduled = podFamilies.gauge("kube_pod_status_scheduled", "Whether the Pod has a node: 1 for the answer.", "namespace", "pod", "uid", "condition")

	containerInfo       = podFamilies.gauge("kube_pod_container_info", "Image of a container. Always 1.", "namespace", "pod", "uid", "container", "image_spec", "image", "image_id", "container_id")
	containerReady      = podFamilies.gauge("kube_pod_container_status_ready", "1 while the container is ready.", "namespace", "pod", "uid", "container")
	containerRestarts   = podFamilies.counter("kube_pod_container_status_restarts_total", "Restarts of the container.", "namespace", "pod", "uid", "container")
	containerRunning    = podFamilies.gauge("kube_pod_container_status_running", "1 while the container runs.", "namespace", "pod", "uid", "container")
	containerStarted    = podFamilies.gauge("kube_pod_container_state_started", "Unix time at which the container started.", "namespace", "pod", "uid", "container")
	containerWaiting    = podFamilies.gauge("kube_pod_container_status_waiting", "1 while the container waits to start.", "namespace", "pod", "uid", "container")
	containerWaitingFor = podFamilies.gauge("kube_pod_container_status_waiting_reason", "Why the container waits. Always 1.", "namespace", "pod", "uid", "container", "reason")
	containerEnded      = podFamilies.gauge("kube_pod_container_status_terminated", "1 once the container has ended for good.", "namespace", "pod", "uid", "container")
	containerEndedBy    = podFamilies.gauge("kube_pod_container_status_terminated_reason", "Why the container has ended. Always 1.", "namespace", "pod", "uid", "container", "reason")
	containerLastBy     = podFamilies.gauge("kube_pod_container_status_last_terminated_reason", "Why the container ended the last time. Always 1.", "namespace", "pod", "uid", "container", "reason")
	containerLastCode   = podFamilies.gauge("kube_pod_container_status_last_terminated_exitcode", "Exit code with which the container ended the last time.", "namespace", "pod", "uid", "container")
	containerRequests   = podFamilies.gauge("kube_pod_container_resource_requests", "What the container requests.", "namespace", "pod", "uid", "container", "node", "resource", "unit")
	containerLimits     = podFamilies.gauge("kube_pod_container_resource_limits", "What the container is limited to.", "namespace", "pod", "uid", "container", "node", "resource", "unit")

	initRestarts   = podFamilies.counter("kube_pod_init_container_status_restarts_total", "Restarts of the init container or sidecar.", "namespace", "pod", "uid", "container")
	initWaitingFor = podFamilies.gauge("kube_pod_init_container_status_waiting_reason", "Why the init container or sidecar waits. Always 1.", "namespace", "pod", "uid", "container", "reason")
)

var phases = []string{
	string(corev1.PodPending), string(corev1.PodRunning), string(corev1.PodSucceeded), string(corev1.PodFailed), string(corev1.PodUnknown),
}

func (s *sink) pod(p *corev1.Pod) {
	uid := string(p.UID)
	owner := metav1.GetControllerOfNoCopy(p)
	if owner == nil {
		owner = &metav1.OwnerReference{Kind: "<none>", Name: "<none>"} // kube-state-metrics' words
	}
	s.tell(podInfo, 1, p.Namespace, p.Name, uid, p.Spec.NodeName, p.Status.HostIP, p.Status.PodIP, owner.Kind, owner.Name, strconv.FormatBool(p.Spec.HostNetwork))
	for _, o := range p.OwnerReferences {
		s.tell(podOwner, 1, p.Namespace, p.Name, uid, o.Kind, o.Name, strconv.FormatBool(o.Controller != nil && *o.Controller))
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
		s.tell(initRestarts, float64(c.RestartCount), p.Namespace, p.Name, uid, c.Name)
		if w := c.State.Waiting; w != nil && w.Reason != "" {
			s.tell(initWaitingFor, 1, p.Namespace, p.Name, uid, c.Name, w.Reason)
		}
	}
}

func (s *sink) container(p *corev1.Pod, c *corev1.ContainerStatus, images map[string]string) {
	labels := []string{p.Namespace, p.Name, string(p.UID), c.Name}
	s.tell(containerInfo, 1, append(labels, images[c.Name], c.Image, c.ImageID, c.ContainerID)...)
	s.tell(containerReady, truth(c.Ready), labels...)
	s.tell(containerRestarts, float64(c.RestartCount), labels...)
	s.tell(containerRunning, truth(c.State.Running != nil), labels...)
	s.tell(containerWaiting, truth(c.State.Waiting != nil), labels...)
	s.tell(containerEnded, truth(c.State.Terminated != nil), labels...)
	if r := c.State.Running; r != nil && !r.StartedAt.IsZero() {
		s.tell(containerStarted, unixTime(r.StartedAt.Time), labels...)
	}
	if w := c.State.Waiting; w != nil && w.Reason != "" {
		s.tell(containerWaitingFor, 1, append(labels, w.Reason)...)
	}
	if e := c.State.Terminated; e != nil && e.Reason != "" {
		s.tell(containerEndedBy, 1, append(labels, e.Reason)...)
	}
	if e := c.LastTerminationState.Terminated; e != nil {
		s.tell(containerLastCode, float64(e.ExitCode), labels...)
		if e.Reason != "" {
			s.tell(containerLastBy, 1, append(labels, e.Reason)...)
		}
	}
}
