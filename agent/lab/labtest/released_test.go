//go:build lab

package labtest

import (
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/lab/place"
)

// The commits of the releases.
const (
	release010 = "cf32de1"
	release020 = "c7227f7"
	release030 = "3c9fb031"
	release040 = "4f02f310"
	release050 = "a39b8f5e"
	release060 = "d427d31d"
	release070 = "1640d22f"
)

// releases are the commits whose data this build opens, oldest first.
var releases = []string{release010, release020, release030, release040, release050, release060, release070}

// atLeast reports whether release is first or a later release.
func atLeast(release, first string) bool {
	return slices.Index(releases, release) >= slices.Index(releases, first)
}

// releasesSince returns first and all later releases.
func releasesSince(first string) []string { return releases[slices.Index(releases, first):] }

// releasedBin builds the binaries of a release, unless they are cached, and returns their directory.
func releasedBin(t *testing.T, release string) string {
	t.Helper()
	root, err := filepath.Abs("../../..")
	if err != nil {
		t.Fatal(err)
	}
	dir := filepath.Join(".cache", "commit", release)
	if out, err := exec.CommandContext(t.Context(), "make", "-C", root, filepath.Join(dir, "skeind")).CombinedOutput(); err != nil {
		t.Fatalf("build %s from the repository's history: %v\n%s", release, err, out)
	}
	return filepath.Join(root, dir)
}

// typicalWorkload covers each feature that a released build can run.
const typicalWorkload = `
{apiVersion: v1, kind: ConfigMap, metadata: {name: settings}, data: {mode: fast}}
---
{apiVersion: v1, kind: Secret, metadata: {name: password}, stringData: {password: swordfish}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 6
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers:
      - name: web
        image: skein/demo:v1
        envFrom: [{configMapRef: {name: settings}}, {secretRef: {name: password}}]
        resources: {requests: {cpu: 100m, memory: 16Mi}}
        readinessProbe: {httpGet: {path: /healthz, port: 8080}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: plain}
spec:
  replicas: 2
  selector: {matchLabels: {app: plain}}
  template:
    metadata: {labels: {app: plain}}
    spec:
      volumes: [{name: scratch, emptyDir: {medium: Memory}}]
      containers:
      - {name: c, image: "skein/demo:v1", volumeMounts: [{name: scratch, mountPath: /scratch}], ports: [{containerPort: 8080, hostPort: 8088}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: alone}
spec:
  selector: {matchLabels: {app: alone}}
  template:
    metadata: {labels: {app: alone}, annotations: {skein.dev/exclusive: "true"}}
    spec: {containers: [{name: c, image: "skein/demo:v1"}]}
---
{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {type: NodePort, selector: {app: web}, ports: [{port: 80, targetPort: 8080}]}}
`

// routedWorkload has a host name for typicalWorkload, and a custom object.
const routedWorkload = `
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: web, annotations: {skein.dev/tls: "off"}}
spec: {rules: [{host: shop.internal, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}}]}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: widgets.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {kind: Widget, plural: widgets}
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}]
---
{apiVersion: example.com/v1, kind: Widget, metadata: {name: small}, spec: {size: 1}}
`

// releasedProject has settings about which later releases warn. The warnings must not restart it.
const releasedProject = `
name: shop
services:
  web:
    image: skein/demo:v1
    pull_policy: never
    environment: [MODE=slow, MODE=fast]
    ports: ["8090:8080"]
    depends_on: [db]
  db:
    image: skein/demo:v1
    pull_policy: never
    volumes: ["data:/data"]
    ports: ["10.213.0.2:8091:8080"]
    deploy: {placement: {constraints: [node.hostname == n2]}}
volumes:
  data: {name: "db-{{.Task.Slot}}"}
`

// runApplications applies routedWorkload and releasedProject. The returned function checks that
// applying them again changes nothing, and that they answer.
func runApplications(l *lab) (check func()) {
	l.Helper()
	project := filepath.Join(l.TempDir(), "compose.yaml")
	if err := os.WriteFile(project, []byte(releasedProject), 0o600); err != nil {
		l.Fatal(err)
	}
	l.apply(routedWorkload)
	l.skein("apply", "-f", project)
	return func() {
		l.Helper()
		for _, got := range []result{l.tryApply(routedWorkload), l.try("apply", "-f", project)} {
			got.out = strings.TrimPrefix(got.out, "projectnetwork/project configured\n") // once the upgrade is final
			if got.code != 0 || got.out == "" || strings.Count(got.out, " unchanged\n") != strings.Count(got.out, "\n") {
				l.Errorf("apply again: got exit code %d, want 0 and no change\n%s%s", got.code, got.out, got.err)
			}
		}
		for _, url := range []string{"http://10.213.0.1/", "http://10.213.0.3:8090/", "http://10.213.0.2:8091/"} {
			req, _ := http.NewRequestWithContext(l.Context(), http.MethodGet, url, nil)
			req.Host = "shop.internal"
			resp, err := place.Node(name, "switch").Client(false).Do(req)
			if err != nil {
				l.Error(err)
				continue
			}
			body, _ := io.ReadAll(resp.Body)
			resp.Body.Close()
			if resp.StatusCode != http.StatusOK {
				l.Errorf("GET %s: got status %d, want 200\n%s", url, resp.StatusCode, body)
			}
		}
	}
}

func TestUpgradeFromReleaseKeepsContainers(t *testing.T) {
	for _, release := range releases {
		t.Run(release, func(t *testing.T) { upgradeFrom(t, release) })
	}
}

// ignorePod leaves a Pod out of a comparison of the results of pids or restarts.
func ignorePod(pod corev1.Pod) cmp.Options {
	return cmp.Options{
		cmpopts.IgnoreMapEntries(func(container string, _ []int) bool { return strings.HasPrefix(container, string(pod.UID)) }),
		cmpopts.IgnoreMapEntries(func(name string, _ int32) bool { return strings.HasPrefix(name, pod.Name) }),
	}
}

func upgradeFrom(t *testing.T, release string) {
	old := releasedBin(t, release)
	current := bin
	bin = old
	t.Cleanup(func() { bin = current })
	l := startLab(t, 3)
	l.apply(typicalWorkload)
	l.apply(beforeTrimming)
	l.skein("label", "deploy/trimmed", "owner=anna")
	var oldToken string
	if atLeast(release, release020) { // the first release has no ServiceAccounts
		oldToken = runRobot(l)
	}
	checkApplications := func() {}
	if atLeast(release, release030) {
		checkApplications = runApplications(l)
	}
	containers := pids(t, "n1", "n2", "n3")
	restarts := l.restarts()
	exclusive := l.pods("app=alone")[0]
	bin = current
	var mayRestart cmp.Options
	if release == previousRelease {
		stop := l.keepWriting()
		l.upgrade(release, "n3", "n1", "n2")
		l.checkWrites(stop())
	} else {
		mayRestart = ignorePod(exclusive) // its lease can expire while all agents are stopped
		l.upgrade(release, threeNodes...)
	}
	got := l.tryApply(typicalWorkload)
	for line := range strings.Lines(got.out) {
		if !strings.HasSuffix(line, " unchanged\n") {
			t.Errorf("reapplying the manifest changed an object: %s", line)
		}
	}
	if got.code != 0 || got.out == "" {
		t.Errorf("reapply the manifest: exit code %d\n%s%s", got.code, got.out, got.err)
	}
	checkRemovedFields(l)
	checkKubectlWrites(l)
	checkApplications()
	if release == release020 {
		checkOldAccess(l, oldToken)
	} else if oldToken != "" {
		if got := kubeStatus(l, oldToken, "/api/v1/namespaces/default/configmaps"); got != http.StatusOK {
			t.Errorf("the release's token: got status %d, want 200", got)
		}
	}
	if diff := cmp.Diff(containers, pids(t, "n1", "n2", "n3"), mayRestart); diff != "" {
		t.Errorf("processes in containers (-before +after):\n%s", diff)
	}
	if diff := cmp.Diff(restarts, l.restarts(), mayRestart); diff != "" {
		t.Errorf("restarts (-before +after):\n%s", diff)
	}

	// The new agents must be able to control the containers that the release started, and to start
	// new ones.
	l.skein("exec", "deploy/web", "--", "/bin/demo", "exit")
	l.skein("restart", "deploy/web")
}
