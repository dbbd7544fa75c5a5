//go:build lab

package labtest

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// releases are the commits from which a cluster can be upgraded, oldest first.
var releases = []string{"cf32de1", "c7227f7"}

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

func TestUpgradeFromReleaseKeepsContainers(t *testing.T) {
	for _, release := range releases {
		t.Run(release, func(t *testing.T) { upgradeFrom(t, release) })
	}
}

func upgradeFrom(t *testing.T, release string) {
	old, current := releasedBin(t, release), bin
	bin = old
	t.Cleanup(func() { bin = current })
	l := startLab(t, 3)
	l.apply(typicalWorkload)
	l.apply(beforeTrimming)
	l.skein("label", "deploy/trimmed", "owner=anna")
	var oldToken string
	if release != releases[0] { // the first release has no ServiceAccounts
		oldToken = runRobot(l)
	}
	containers, restarts := pids(t, "n1", "n2", "n3"), l.restarts()
	stop := l.keepWriting()
	bin = current
	next := strings.Fields(l.do(l.command("skeind", "--version")).out)[2]
	for _, node := range []string{"n3", "n1", "n2"} {
		l.reload(node, filepath.Join(current, "skeind"), next)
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
	l.checkWrites(stop())
	checkRemovedFields(l)
	checkKubectlWrites(l)
	if oldToken != "" {
		checkOldAccess(l, oldToken)
	}
	if diff := cmp.Diff(containers, pids(t, "n1", "n2", "n3")); diff != "" {
		t.Errorf("processes in containers (-before +after):\n%s", diff)
	}
	if diff := cmp.Diff(restarts, l.restarts()); diff != "" {
		t.Errorf("restarts (-before +after):\n%s", diff)
	}

	// The new agents must be able to control the containers that the release started, and to start
	// new ones.
	l.skein("exec", "deploy/web", "--", "/bin/demo", "exit")
	l.skein("restart", "deploy/web")
}
