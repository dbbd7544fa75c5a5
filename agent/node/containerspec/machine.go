package containerspec

import (
	corev1 "k8s.io/api/core/v1"
)

// A Machine is what this machine is and has. It does not change while the
// agent runs.
type Machine struct {
	CPUMilli    int64 // thousandths of a core
	MemoryBytes int64
	DiskBytes   int64             // of the file system that holds the data directory
	Pods        int64             // how many may run here
	Labels      map[string]string // from the operator's flags
	Info        corev1.NodeSystemInfo
	// Missing has a condition for each optional feature that the host lacks.
	Missing []corev1.NodeCondition
	// Addresses are what else is to be known of how the machine is reached, as it is now; nil:
	// there is nothing.
	Addresses func() []corev1.NodeAddress
}
