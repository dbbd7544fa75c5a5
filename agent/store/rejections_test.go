package store

import (
	"errors"
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
)

const privilegedWorkloads = `
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: logs}
spec:
  selector: {matchLabels: {app: logs}}
  template:
    metadata: {labels: {app: logs}}
    spec:
      volumes: [{name: v, hostPath: {path: /var/log}}, {name: w, hostPath: {path: /run}}]
      containers:
      - {name: c, image: "i:1", securityContext: {capabilities: {add: [cap_sys_time, NET_ADMIN]}}}
---
apiVersion: v1
kind: Pod
metadata: {name: probe}
spec: {hostPID: true, containers: [{name: c, image: "i:1"}]}
`

func withDefault(t *testing.T) *Store {
	s := newStore()
	ns := &corev1.Namespace{}
	ns.Name = "default"
	ns.UID = "ns"
	ns.Annotations = map[string]string{object.AnnotationCapabilities: "SYS_PTRACE"}
	put(t, s, ns, 0)
	return s
}

func TestPrecheckReportsAllViolations(t *testing.T) {
	s := withDefault(t)
	err := s.Precheck(t.Context(), admin, manifests(t, privilegedWorkloads+`
---
{apiVersion: v1, kind: ConfigMap, metadata: {name: a, namespace: nowhere}}
`), ApplyOptions{})
	var storeErr *Error
	if !errors.As(err, &storeErr) {
		t.Fatal(err)
	}
	want := `namespace "nowhere" not found
namespace "default" does not allow its Pods to use hostPath volumes (daemonset/logs: spec.template.spec.volumes[0].hostPath, daemonset/logs: spec.template.spec.volumes[1].hostPath), privileged containers (pod/probe: spec.hostPID), the capability NET_ADMIN (daemonset/logs: spec.template.spec.containers[0].securityContext.capabilities.add[1]), the capability SYS_TIME (daemonset/logs: spec.template.spec.containers[0].securityContext.capabilities.add[0]) (ask a user with the admin role to run "skein apply --allow", or to allow this in advance with: skein annotate namespace default skein.dev/capabilities=NET_ADMIN,SYS_PTRACE,SYS_TIME skein.dev/host-path=allow skein.dev/privileged=allow --overwrite); nothing was changed`
	if diff := cmp.Diff(want, storeErr.Message); diff != "" {
		t.Errorf("Precheck() message (-want +got):\n%s", diff)
	}
}
