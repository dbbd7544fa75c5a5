package store

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/networking"
)

// A host network Pod listens on a port like any other program, but the hint must tell the user to
// delete the Pod.
func TestPortConflictNamesHostNetworkPod(t *testing.T) {
	synctest.Test(t, testPortConflictNamesHostNetworkPod)
}

func testPortConflictNamesHostNetworkPod(t *testing.T) {
	for program, want := range map[string][2]string{
		"sshd":           {"sshd is already listening on that port on node n1", "stop that program"},
		"pod shop/proxy": {"pod shop/proxy is already listening on that port on node n1", "delete that Pod"},
	} {
		s := newStore()
		node := &corev1.Node{}
		node.Name = "n1"
		node.UID = "u"
		node.Status.Addresses = []corev1.NodeAddress{networking.Listener{Port: 80, Protocol: corev1.ProtocolTCP, Program: program}.Address()}
		put(t, s, node, 0)
		_, err := s.Apply(t.Context(), admin, manifests(t, balancedWeb), ApplyOptions{})
		var storeErr *Error
		if !errors.As(err, &storeErr) || !strings.Contains(err.Error(), want[0]) || !strings.Contains(storeErr.Hint, want[1]) {
			t.Errorf("%s: Apply() = %v (%+v), want error %q with hint %q", program, err, storeErr, want[0], want[1])
		}
	}
}
