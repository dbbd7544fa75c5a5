//go:build lab

package labtest

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"
)

const mirroredLines = `
apiVersion: apps/v1
kind: Deployment
metadata: {name: lines}
spec:
  selector: {matchLabels: {app: lines}}
  template:
    metadata: {labels: {app: lines}}
    spec:
      hostNetwork: true
      securityContext: {fsGroup: 2000}
      volumes: [{name: data, persistentVolumeClaim: {claimName: lines}}]
      containers:
      - {name: c, image: "skein/demo:v1", args: [lines, /data], volumeMounts: [{name: data, mountPath: /data}]}
`

// callLines sends a request to the Pod on a node, and returns the number of lines that it has synced.
func (l *lab) callLines(node, method string) (count int) {
	l.Helper()
	l.await(mirrorTimeout, "the Pod on "+node+" to answer", func() string {
		req, err := http.NewRequestWithContext(l.Context(), method, "http://127.0.0.1:8080/lines", nil)
		l.check(err)
		res, err := l.onHost(node).Client(false).Do(req)
		if err != nil {
			return err.Error()
		}
		defer res.Body.Close()
		body, _ := io.ReadAll(res.Body)
		if count, err = strconv.Atoi(strings.TrimSpace(string(body))); err != nil {
			l.Fatalf("%s /lines on %s: %s", method, node, body)
		}
		return ""
	})
	return count
}

// canRun reports whether a Pod has processes on a node that are not frozen.
func (l *lab) canRun(node, uid string) bool {
	for _, top := range cgroups(l.T) {
		v1, _ := os.ReadFile(filepath.Join(top, node, uid, "freezer.self_freezing"))
		v2, _ := os.ReadFile(filepath.Join(top, node, uid, "cgroup.freeze"))
		if strings.TrimSpace(string(v1)+string(v2)) == "1" {
			return false
		}
	}
	return len(processes(l.T, node)) > 0
}

func TestMirroredVolumeFailsOver(t *testing.T) {
	l := startLab(t, 3, "--disk", "1G")
	l.awaitCluster()
	l.apply(mirroredClaim("lines", "32Mi")+mirroredLines, "--timeout", "2m")
	v := l.mirrored("lines")
	write := func(node string) (synced int) {
		for range 20 {
			synced = l.callLines(node, http.MethodPost)
		}
		return synced
	}

	// The isolated node's agent is dead, so only the shim can stop the Pod.
	old := l.readyPod("lines")
	synced := write(old.Spec.NodeName)
	primary, secondary := v.awaitInSync()
	l.isolate(primary)
	l.lab("stop", primary)
	for deadline := time.Now().Add(mirrorTimeout); len(processes(t, secondary)) == 0; time.Sleep(20 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("no container started on %s", secondary)
		}
	}
	if l.canRun(primary, string(old.UID)) {
		t.Errorf("the Pod can still run on %s, although its successor has started", primary)
	}
	if got := l.callLines(secondary, http.MethodGet); got < synced {
		t.Errorf("got %d lines after the partition, want %d", got, synced)
	}
	l.lab("heal")
	l.lab("start", primary)
	l.await(mirrorTimeout, "the old Pod to be killed", func() string {
		if got := processes(t, primary); len(got) > 0 {
			return fmt.Sprint(got)
		}
		return ""
	})
	l.awaitCluster()

	synced = write(secondary)
	primary, secondary = v.awaitInSync()
	l.lab("kill", primary)
	if got := l.callLines(secondary, http.MethodGet); got < synced {
		t.Errorf("got %d lines after the power cut, want %d", got, synced)
	}
	l.lab("heal")
	v.checkCopies()
}
