package store

import (
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/skein-dev/skein/agent/object"
)

func TestExtendedResources(t *testing.T) {
	const license = "example.com/license"
	c := newKubeClient(t)
	node := c.seed(decodeYAML(t, "{kind: Node, metadata: {name: n1, uid: n}, status: {capacity: {cpu: 2}, allocatable: {cpu: 1}}}")).(*corev1.Node)
	pod := func(name, node string) object.Object {
		return decodeYAML(t, fmt.Sprintf("{kind: Pod, metadata: {name: %s}, spec: {nodeName: %q, containers: [{name: c, image: i, resources: {limits: {%s: 2}}}]}}", name, node, license))
	}
	c.wantError(pod("a", "n1"), "", "the node has no "+license)
	if got := fmt.Sprint(c.write(pod("pending", ""), "").Warnings); !strings.Contains(got, "no node has "+license) {
		t.Errorf("got the warnings %s, want one about the missing resource", got)
	}

	for _, amount := range []string{"500m", "-1", "1Ei"} {
		node.Status.Capacity[license] = resource.MustParse(amount)
		c.wantError(node, SubresourceStatus, "must be a whole number")
	}
	node.Status.Capacity[license] = resource.MustParse("3")
	node = c.write(node, SubresourceStatus).Object.(*corev1.Node)
	if got := node.Status.Allocatable[license]; got.Value() != 3 || node.Status.Allocatable.Cpu().Value() != 1 {
		t.Errorf("allocatable = %v, want 3 licenses and 1 cpu", node.Status.Allocatable)
	}

	first := c.write(pod("a", "n1"), "")
	if len(first.Warnings) > 0 {
		t.Errorf("got the warnings %q, want none", first.Warnings)
	}
	c.wantError(pod("b", "n1"), "", "needs 2 "+license+", but the node has 1 free")

	delete(node.Status.Capacity, license)
	if got := c.write(node, SubresourceStatus).Object.(*corev1.Node).Status.Allocatable; len(got) != 1 {
		t.Errorf("allocatable = %v after the resource was removed", got)
	}
	first.Object.SetLabels(map[string]string{"a": "b"})
	c.write(first.Object, "") // a running Pod can still be changed
}
