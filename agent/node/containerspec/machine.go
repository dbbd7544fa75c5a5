package containerspec

import (
	corev1 "k8s.io/api/core/v1"
)

// Machine describes the host and its capacity. It does not change while the agent runs.
type Machine struct {
	CPUMilli    int64 // thousandths of a core
	MemoryBytes int64
	DiskBytes   int64             // size of the file system that holds the data directory
	Pods        int64             // maximum number of Pods
	Labels      map[string]string // from the operator's flags
	Info        corev1.NodeSystemInfo
	// Missing has a condition for each optional feature that the host lacks.
	Missing []corev1.NodeCondition
	// Addresses returns the host's current additional addresses. It may be nil.
	Addresses func() []corev1.NodeAddress
	// Conditions returns further conditions. It may be nil.
	Conditions func() []corev1.NodeCondition
	// AddVolumeSupport adds to a status which volumes the host can hold now. It may be nil.
	AddVolumeSupport func(*corev1.NodeStatus)
}
