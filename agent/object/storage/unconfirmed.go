package storage

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"
)

// An UnconfirmedMirror describes why the leader cannot rely on a volume's mirror record after a
// recovery of the cluster. In that time, the volume neither fails over nor excludes a lost mirror.
// The leader derives it in every pass, and only messages depend on it.
type UnconfirmedMirror struct {
	// Nodes have copies that may be newer than the record, and have not reported them.
	Nodes []string `json:"nodes"`
	// To is the node on which a forced failover would continue the volume. Problem explains why
	// there is none. Both are empty while the leader still expects reports from running nodes.
	To      string `json:"to,omitempty"`
	Problem string `json:"problem,omitempty"`
}

// Pending reports whether the wait may end without a user.
func (u *UnconfirmedMirror) Pending() bool { return u.To == "" && u.Problem == "" }

// ForceFailoverCommand returns the command that continues a volume with a copy that may lack writes.
func ForceFailoverCommand(v *corev1.PersistentVolume) string {
	claim := v.Spec.ClaimRef
	return fmt.Sprintf("skein volume failover %s -n %s --node-is-off --force", claim.Name, claim.Namespace)
}
