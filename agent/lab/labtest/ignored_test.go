//go:build lab

package labtest

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// withDroppedFields returns a workload whose template has fields that release 0.3.0 dropped.
func withDroppedFields(kind, name, spec string) string {
	return fmt.Sprintf(`{apiVersion: apps/v1, kind: %s, metadata: {name: %s}, spec: {%s selector: {matchLabels: {app: %[2]s}}, template: {
  metadata: {namespace: default, labels: {app: %[2]s}}, spec: {priority: 7, containers: [{name: c, image: "skein/demo:v1"}]}}}}`, kind, name, spec)
}

func TestUpgradeStoresIgnoredFieldsWithoutRestart(t *testing.T) {
	old := releasedBin(t, release030)
	current := bin
	bin = old
	t.Cleanup(func() { bin = current })
	l := startLab(t, 1)
	applied := strings.Join([]string{
		withDroppedFields("Deployment", "web", ""), withDroppedFields("DaemonSet", "agent", ""), withDroppedFields("ReplicaSet", "plain", ""),
		`{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {ipFamilyPolicy: PreferDualStack, selector: {app: web}, ports: [{port: 8080}]}}`,
	}, "\n---\n")
	const db = "/apis/apps/v1/namespaces/default/statefulsets/db"
	write := func() {
		l.Helper()
		set := withDroppedFields("StatefulSet", "db", `serviceName: db,
  volumeClaimTemplates: [{metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 10Mi}}}}],`)
		if code, body := kubeRequest(l, "", http.MethodPatch, db+"?fieldManager=test", "application/apply-patch+yaml", set); code >= http.StatusBadRequest {
			l.Fatalf("apply the StatefulSet: got status %d\n%s", code, body)
		}
		l.skein("rollout", "status", "statefulset/db")
	}
	l.apply(applied)
	write()
	l.await(recoveryTimeout, "four containers that runc has finished starting", func() string {
		running := pids(t, "n1")["n1"]
		for name, list := range running {
			if len(list) != 1 {
				return fmt.Sprint(name, " has the processes ", list)
			}
		}
		if len(running) != 4 {
			return fmt.Sprint("got ", running)
		}
		return ""
	})
	containers := pids(t, "n1")
	restarts := l.restarts()

	bin = current
	l.upgrade(release030, "n1")
	l.apply(applied)
	write()
	for path, want := range map[string]string{
		db: `"priority":7`,
		"/apis/apps/v1/namespaces/default/deployments/web":                     `"priority":7`,
		"/apis/apps/v1/namespaces/default/replicasets?labelSelector=app%3Dweb": `"priority":7`,
		"/api/v1/namespaces/default/services/web":                              `"ipFamilyPolicy":"PreferDualStack"`,
	} {
		if _, body := kubeRequest(l, "", http.MethodGet, path, "", ""); !strings.Contains(body, want) {
			t.Errorf("GET %s: %s is missing from\n%s", path, want, body)
		}
	}
	if diff := cmp.Diff(containers, pids(t, "n1")); diff != "" {
		t.Errorf("processes in containers (-before +after):\n%s", diff)
	}
	if diff := cmp.Diff(restarts, l.restarts()); diff != "" {
		t.Errorf("restarts (-before +after):\n%s", diff)
	}
}

func TestSettingsOfPublishedCharts(t *testing.T) {
	l := startLab(t, 1)
	l.apply(`{apiVersion: v1, kind: Pod, metadata: {name: speaker, labels: {app: speaker}}, spec: {containers: [{name: c, image: "skein/demo:v1",
  securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL], add: [SYS_ADMIN]}, seLinuxOptions: {type: spc_t}}}]}}`, "--allow")
	contains(l, "process status", l.skein("exec", "speaker", "--", "/bin/demo", "cat", "/proc/self/status"), "NoNewPrivs:\t1", "CapBnd:\t0000000000200000")

	const outside = "10.213.0.200 is not in any AddressPool"
	got := l.tryApply(`{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {type: LoadBalancer, loadBalancerIP: 10.213.0.200,
  selector: {app: speaker}, ports: [{port: 80, targetPort: 8080}]}}`)
	if got.code != 0 || !strings.Contains(got.err, outside) {
		t.Fatalf("apply: got exit code %d, want 0 and a warning\n%s%s", got.code, got.out, got.err)
	}
	awaitOutput := func(want string, args ...string) {
		l.Helper()
		l.await(recoveryTimeout, want, func() string {
			got := l.try(args...)
			if !strings.Contains(got.out, want) {
				return got.out + got.err
			}
			t.Log(got.out)
			return ""
		})
	}
	awaitOutput(outside, "status")
	awaitOutput(outside, "explain", "service/web")
	l.apply(`{apiVersion: skein.dev/v1, kind: AddressPool, metadata: {name: lan}, spec: {addresses: [10.213.0.200]}}`)
	awaitOutput("it is reachable externally at", "explain", "service/web")
}
