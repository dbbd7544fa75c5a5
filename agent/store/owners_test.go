package store

import (
	"errors"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
)

func TestApplyRejectsMissingOwner(t *testing.T) {
	c := newKubeClient(t)
	owner := c.create("{kind: ConfigMap, metadata: {name: owner}}")
	c.create("{kind: ConfigMap, metadata: {name: existing}}")
	for _, tt := range []struct {
		name, ref string
		rejected  bool
	}{
		{"new", "apiVersion: v1, kind: ConfigMap, name: owner, uid: exported", true},
		{"existing", "apiVersion: v1, kind: ConfigMap, name: owner, uid: exported", true},
		{"owned", "apiVersion: v1, kind: ConfigMap, name: owner, uid: " + string(owner.GetUID()), false},
		{"custom", "apiVersion: a.io/v1, kind: A, name: a, uid: a", false},
		{"builtin", "apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRole, name: view, uid: a", false},
	} {
		list := manifests(t, "{apiVersion: v1, kind: ConfigMap, metadata: {name: "+tt.name+", ownerReferences: [{"+tt.ref+"}]}}")
		_, err := c.Apply(t.Context(), admin, list, ApplyOptions{})
		if (err != nil) != tt.rejected || err != nil && !strings.Contains(err.Error(), "would be deleted at once") {
			t.Errorf("%s: got error %v, want rejected = %v", tt.name, err, tt.rejected)
		}
	}
	c.create("{kind: ConfigMap, metadata: {name: client, ownerReferences: [{apiVersion: v1, kind: ConfigMap, name: gone, uid: gone}]}}")
}

func TestKubernetesNamespacesCannotBeDeleted(t *testing.T) {
	c := newKubeClient(t)
	for _, name := range []string{"kube-system", "kube-public"} {
		key := object.KeyOf(c.create("{kind: Namespace, metadata: {name: " + name + "}}"))
		_, err := c.remove(t.Context(), Writer{Source: FromKubernetes, Conventions: KubernetesConventions, Can: Unrestricted}, key, DeleteOptions{})
		if refusal := (*Error)(nil); !errors.As(err, &refusal) || refusal.Reason != Forbidden {
			t.Errorf("%s: got error %v, want Forbidden", name, err)
		}
		if _, err := c.remove(t.Context(), admin, key, DeleteOptions{}); err != nil {
			t.Errorf("%s: delete with skein's API: %v", name, err)
		}
	}
}

func TestStatusWriteCannotBypassFencing(t *testing.T) {
	c := newKubeClient(t)
	const text = `{kind: Pod, metadata: {name: p, uid: p, finalizers: [a.io/a], deletionTimestamp: "2026-01-01T00:00:00Z"},
  spec: {nodeName: n1, containers: [{name: c, image: i}]}}`
	pod := c.seed(decodeYAML(t, text)).(*corev1.Pod)
	core.SetPodStopped(pod, c.now)
	c.wantError(pod, SubresourceStatus, "cannot be changed")
	c.seed(pod)
	pod.Status.Conditions = nil // the node would start the Pod again
	c.wantError(pod, SubresourceStatus, "cannot be changed")
}

func TestBarePodWaitsForServiceAccount(t *testing.T) {
	c := newKubeClient(t)
	const spec = "spec: {serviceAccountName: robot, containers: [{name: c, image: i}]}}"
	if got := core.AwaitedAccount(c.create("{kind: Pod, metadata: {name: client}, " + spec).(*corev1.Pod)); got != "robot" {
		t.Errorf("a client's Pod waits for %q, want robot", got)
	}
	done, err := c.Apply(t.Context(), admin, manifests(t, "{apiVersion: v1, kind: Pod, metadata: {name: applied}, "+spec), ApplyOptions{})
	if err != nil {
		t.Fatal(err)
	}
	if got := core.AwaitedAccount(done.Objects[0].(*corev1.Pod)); got != "" {
		t.Errorf("an applied Pod waits for %q", got)
	}
}
