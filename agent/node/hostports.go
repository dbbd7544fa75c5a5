package node

import (
	"fmt"
	"maps"
	"sync"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/podspec"
)

// reasonNodePorts is the kubelet's reason for a Pod that it rejects because of a host port.
const reasonNodePorts = "NodePorts"

// portClaims records the Pods that have been granted their host ports, because such a Pod may not
// have a container yet. The scheduler avoids conflicts, but a Pod with a nodeName bypasses it.
type portClaims struct {
	mu      sync.Mutex
	granted map[types.UID]bool
}

// A portConflict means that another Pod on the node holds a host port.
type portConflict struct {
	port        *corev1.ContainerPort
	terminating bool // the other Pod is about to release the port
}

// Error does not name the other Pod, which may be in another namespace.
func (c *portConflict) Error() string {
	return fmt.Sprintf("another Pod on this node uses host port %d/%s: choose another hostPort or node", c.port.HostPort, c.port.Protocol)
}

// claimHostPorts grants a Pod its host ports, or returns a *portConflict.
func (n *Node) claimHostPorts(pod *corev1.Pod) error {
	ports := podspec.HostPorts(&pod.Spec)
	if len(ports) == 0 {
		return nil
	}
	c := &n.portClaims
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.granted[pod.UID] {
		return nil
	}
	present := map[types.UID]bool{}
	for _, row := range n.cfg.Replica.Store().List(object.KindPod, "", object.NodeIndex(n.cfg.Name)) {
		uid := types.UID(row.UID)
		present[uid] = true
		if uid == pod.UID || !c.granted[uid] && len(n.statuses(uid)) == 0 {
			continue
		}
		other, err := object.Decode[corev1.Pod](row)
		if err != nil || finished(other) {
			continue // its own worker reports a decoding error
		}
		if port := podspec.ConflictingPort(ports, podspec.HostPorts(&other.Spec)); port != nil {
			return &portConflict{port: port, terminating: other.DeletionTimestamp != nil}
		}
	}
	maps.DeleteFunc(c.granted, func(uid types.UID, _ bool) bool { return !present[uid] })
	if c.granted == nil {
		c.granted = map[types.UID]bool{}
	}
	c.granted[pod.UID] = true
	return nil
}
