package storage

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"
)

// The values of VolumeState.FailoverProblem for a volume whose replicas are usable, but whose Pods
// could run on no other node.
const (
	ProblemNoNode  = "all other nodes are down or do not accept new Pods"
	ProblemNoRoom  = "no other node has room for the Pods that use the volume"
	ProblemNoMatch = "no other node matches the node selector, affinity and tolerations of the Pods that use the volume"
)

// AddNodeAdvice is the way out for a volume that cannot fail over until a node can run its Pods.
const AddNodeAdvice = `add a node that can run the Pods with "skein cluster up HOST"`

// BlockedFailoverAdvice returns the next step for a volume that has lost its node and cannot fail
// over because of problem. It suggests the failover command only if that command has an option
// to offer.
func BlockedFailoverAdvice(v *corev1.PersistentVolume, problem string) string {
	switch problem {
	case ProblemNoNode:
		return `run "skein node ls" to see which nodes to start or uncordon`
	case ProblemNoRoom:
		return "stop other Pods, or " + AddNodeAdvice
	case ProblemNoMatch:
		return "if the Pods mount a directory on that node, they must wait for it; otherwise " + AddNodeAdvice
	}
	return fmt.Sprintf(`run "skein volume failover %s -n %s" to see the options`, v.Spec.ClaimRef.Name, v.Spec.ClaimRef.Namespace)
}
