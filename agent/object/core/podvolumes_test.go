package core

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
)

func TestStartedWith(t *testing.T) {
	mounts := []corev1.VolumeMount{{Name: "files", MountPath: "/data"}}
	exited := corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{}}
	pod := &corev1.Pod{Spec: corev1.PodSpec{
		Volumes: []corev1.Volume{{Name: "files", VolumeSource: corev1.VolumeSource{
			PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "data"},
		}}},
		InitContainers: []corev1.Container{{Name: "configure"}, {Name: "clone", VolumeMounts: mounts}},
		Containers:     []corev1.Container{{Name: "db", VolumeMounts: mounts}},
	}}
	for _, tt := range []struct {
		init, containers     []corev1.ContainerStatus
		started, startedWith bool
	}{
		{},
		{init: []corev1.ContainerStatus{{Name: "configure", State: exited}}, started: true},
		{init: []corev1.ContainerStatus{{Name: "configure", State: exited}, {Name: "clone", State: exited}}, started: true, startedWith: true},
		{containers: []corev1.ContainerStatus{{Name: "db", RestartCount: 1}}, started: true, startedWith: true},
	} {
		pod.Status.InitContainerStatuses = tt.init
		pod.Status.ContainerStatuses = tt.containers
		if Started(pod) != tt.started || StartedWith(pod, "data") != tt.startedWith || StartedWith(pod, "other") {
			t.Errorf("%+v %+v: Started = %v, StartedWith(data) = %v, StartedWith(other) = %v; want %v, %v, false", tt.init, tt.containers, Started(pod), StartedWith(pod, "data"), StartedWith(pod, "other"), tt.started, tt.startedWith)
		}
	}
}
