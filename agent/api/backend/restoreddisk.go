package backend

import (
	"fmt"
	"strings"

	corev1 "k8s.io/api/core/v1"
)

// explainRestoredPrimary sets the problems of a volume whose primary has a restored disk, with the
// remedy. It does nothing for other volumes.
func (m *Mirror) explainRestoredPrimary(v *corev1.PersistentVolume) {
	if len(m.Copies) == 0 || m.Copies[0].State != CopyRestored || v.Spec.ClaimRef == nil {
		return
	}

	const restored = " was restored to an earlier state; "
	primary := m.Copies[0]
	advice := m.restoredAdvice(v.Spec.ClaimRef)
	primary.Problem = "its disk" + restored + advice
	m.Problem = "the disk of node " + primary.Node + restored + advice
}

func (m *Mirror) restoredAdvice(claim *corev1.ObjectReference) string {
	command := fmt.Sprintf("skein volume failover %s -n %s", claim.Name, claim.Namespace)

	var down []string
	for _, c := range m.Copies {
		switch {
		case c.State != CopyInSync, c.NodeStatus == NodeRemoved:
		case c.NodeStatus != "":
			down = append(down, c.Node)
		default:
			return fmt.Sprintf(`the mirror on %s has all writes; if it does not take over, run "%s"`, c.Node, command)
		}
	}

	force := fmt.Sprintf(`run "%s --node-is-off --force" to continue with older data`, command)
	if len(down) == 0 {
		return "no other copy has all writes; " + force
	}
	return "bring back node " + strings.Join(down, " or ") + " to lose nothing, or " + force
}
