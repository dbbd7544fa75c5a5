//go:build lab

package labtest

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

// probed returns a one-replica Deployment of the demo image with the given probes, in YAML flow
// style.
func probed(name, probes string) string {
	return fmt.Sprintf(`
apiVersion: apps/v1
kind: Deployment
metadata: {name: %[1]s}
spec:
  selector: {matchLabels: {app: %[1]s}}
  template:
    metadata: {labels: {app: %[1]s}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
      - name: main
        image: skein/demo:v1
        %[2]s
---
`, name, probes)
}

// onlyPod waits until a Deployment has exactly one Pod, and returns its name.
func (l *lab) onlyPod(app string) (pod string) {
	l.Helper()
	l.await(5*time.Second, app+" to have one Pod", func() string {
		list := l.pods("app=" + app)
		if len(list) != 1 {
			return fmt.Sprintf("%d Pods", len(list))
		}
		pod = list[0].Name
		return ""
	})
	return pod
}

func (l *lab) awaitReady(timeout time.Duration, pod string, want bool) time.Duration {
	l.Helper()
	return l.await(timeout, fmt.Sprintf("%s to have ready = %t", pod, want), func() string {
		if p := l.pod(pod); isReady(p) != want {
			return string(marshal(l.T, p.Status.Conditions))
		}
		return ""
	})
}

// fetch sends a GET request to a Pod's server from inside the Pod.
func (l *lab) fetch(pod, path string) result {
	l.Helper()
	return l.try("exec", pod, "--", "/bin/demo", "get", "http://127.0.0.1:8080"+path)
}

func TestReadinessProbe(t *testing.T) {
	l := startLab(t, 1)
	l.apply(probed("http", `readinessProbe: {httpGet: {path: /healthz, port: 8080}, periodSeconds: 1, failureThreshold: 1}`) +
		probed("tcp", `readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 1}`) +
		probed("exec", `readinessProbe: {exec: {command: [/bin/demo, get, "http://127.0.0.1:8080/healthz"]}, periodSeconds: 1}`))
	pod := l.onlyPod("http")
	l.fetch(pod, "/fail?for=2")
	l.awaitReady(4*time.Second, pod, false)
	l.awaitEvents("Unhealthy", "500 Internal Server Error: unhealthy")
	took := l.awaitReady(6*time.Second, pod, true)
	t.Logf("the Pod was ready again %.2f s later", took.Seconds())
	if s := firstStatus(l.pod(pod)); s.RestartCount != 0 {
		t.Errorf("a failed readiness probe restarted the container %d times, want 0", s.RestartCount)
	}
}

func TestLivenessAndStartupProbes(t *testing.T) {
	l := startLab(t, 1)
	l.apply(probed("live", `livenessProbe: {httpGet: {path: /healthz, port: 8080}, periodSeconds: 1, failureThreshold: 2}`))
	l.apply(probed("slow", `startupProbe: {httpGet: {path: /never, port: 8080}, periodSeconds: 1, failureThreshold: 3}`), "--no-wait")
	pod := l.onlyPod("live")
	l.fetch(pod, "/fail?for=60")
	l.await(10*time.Second, "the container to restart", func() string {
		if s := firstStatus(l.pod(pod)); s.RestartCount != 1 || !s.Ready {
			return string(marshal(t, s))
		}
		return ""
	})
	slow := l.onlyPod("slow")
	if p := l.pod(slow); isReady(p) || firstStatus(p).Started != nil && *firstStatus(p).Started {
		t.Errorf("a container whose startup probe fails counts as started: %s", marshal(t, p.Status))
	}
	l.await(10*time.Second, "a restart after the startup probe fails", func() string {
		if s := firstStatus(l.pod(slow)); s.RestartCount < 1 {
			return string(marshal(t, s))
		}
		return ""
	})
	l.awaitEvents("startup probe", "liveness probe")
}

func TestGRPCReadinessProbe(t *testing.T) {
	l := startLab(t, 1)
	l.skein("image", "import", visitor(t))
	manifest := func(name, status string) string {
		return strings.ReplaceAll(probed(name, `args: [grpc, "`+status+`"]
        readinessProbe: {grpc: {port: 9000, service: web}, periodSeconds: 1}`), "skein/demo:v1", "visitor:1")
	}
	l.apply(manifest("serving", "1"), "--timeout", "10s")
	l.apply(manifest("resting", "2"), "--no-wait")
	contains(l, "logs", l.skein("logs", l.onlyPod("serving")), "/grpc.health.v1.Health/Check", "web")
	l.awaitEvents("health status 2")
	if isReady(l.pod(l.onlyPod("resting"))) {
		t.Error("a server that reports NOT_SERVING is ready")
	}
}

func TestWaitTimeoutReportsReason(t *testing.T) {
	l := startLab(t, 1)
	l.apply(strings.ReplaceAll(probed("web", `readinessProbe: {httpGet: {path: /healthz, port: 8080}, periodSeconds: 1}`), "demo:v1", "demo:bad"), "--no-wait")
	pod := l.onlyPod("web")
	got := l.tryApply(strings.ReplaceAll(probed("web2", `readinessProbe: {httpGet: {path: /healthz, port: 8080}, periodSeconds: 1}`), "demo:v1", "demo:bad"), "--timeout", "3s")
	if got.code != 3 {
		t.Errorf("apply of a Pod that never becomes ready: exit code %d, want 3", got.code)
	}
	contains(l, "why", got.err, "500", "unhealthy", "hint:")
	l.awaitReady(time.Second, pod, false)
	l.expectError(3, "connection refused", "run", "ghost", "--image", "localhost:1/nobody/has:this", "--timeout", "3s")
}
