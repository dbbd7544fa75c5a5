//go:build lab

package labtest

import (
	"fmt"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
)

// onePod returns the manifest of a Pod with one container of the demo image.
func onePod(name, policy string, args ...string) string {
	return fmt.Sprintf(`
apiVersion: v1
kind: Pod
metadata: {name: %s}
spec:
  restartPolicy: %s
  terminationGracePeriodSeconds: 2
  containers:
  - {name: main, image: "skein/demo:v1", args: [%s]}
---
`, name, policy, quoted(args))
}

func quoted(args []string) string {
	out := ""
	for _, a := range args {
		out += fmt.Sprintf("%q, ", a)
	}
	return out
}

// firstStatus returns the status of a Pod's first container, or the zero value if there is none
// yet.
func firstStatus(p *corev1.Pod) corev1.ContainerStatus {
	if len(p.Status.ContainerStatuses) == 0 {
		return corev1.ContainerStatus{}
	}
	return p.Status.ContainerStatuses[0]
}

func TestCrashLoopBackOff(t *testing.T) {
	l := startLab(t, 1)
	l.apply(onePod("crash", "Always", "exit", "3"), "--no-wait")
	took := l.await(8*time.Second, "CrashLoopBackOff", func() string {
		s := firstStatus(l.pod("crash"))
		if s.State.Waiting == nil || s.State.Waiting.Reason != "CrashLoopBackOff" {
			return string(marshal(t, s))
		}
		return ""
	})
	t.Logf("the container backed off after %.2f s", took.Seconds())
	s := firstStatus(l.pod("crash"))
	if s.RestartCount != 1 {
		t.Errorf("got %d restarts before the backoff, want 1: the first restart is immediate", s.RestartCount)
	}
	if term := s.LastTerminationState.Terminated; term == nil || term.ExitCode != 3 {
		t.Errorf("last termination = %+v, want exit code 3", term)
	}
	contains(l, "waiting message", s.State.Waiting.Message, "back-off 10s, next restart at ")
	contains(l, "get pods", l.skein("get", "pods"), "CrashLoopBackOff")
	contains(l, "describe", l.skein("describe", "pod", "crash"), "CrashLoopBackOff", "next restart at ", "3")
}

func TestRestartPolicy(t *testing.T) {
	l := startLab(t, 1)
	l.apply(onePod("never", "Never", "exit", "3")+onePod("done", "OnFailure", "exit", "0")+onePod("again", "OnFailure", "exit", "4"), "--no-wait")
	want := map[string]struct {
		phase corev1.PodPhase
		code  int32
	}{"never": {corev1.PodFailed, 3}, "done": {corev1.PodSucceeded, 0}}
	for name, w := range want {
		l.await(8*time.Second, name+" to exit", func() string {
			p := l.pod(name)
			s := firstStatus(p)
			if p.Status.Phase != w.phase || s.State.Terminated == nil || s.State.Terminated.ExitCode != w.code || s.RestartCount != 0 {
				return string(marshal(t, p.Status))
			}
			return ""
		})
	}
	l.await(8*time.Second, "the failed container to restart", func() string {
		if s := firstStatus(l.pod("again")); s.RestartCount < 1 {
			return string(marshal(t, s))
		}
		return ""
	})
}

func TestLogsPrevious(t *testing.T) {
	l := startLab(t, 1)
	l.skein("run", "web", "--image", "skein/demo:v1", "--timeout", "20s")
	pod := l.pods("app=web")[0].Name
	l.skein("exec", pod, "--", "/bin/demo", "get", "http://127.0.0.1:8080/healthz")
	l.try("exec", pod, "--", "/bin/demo", "get", "http://127.0.0.1:8080/exit?code=7")
	l.await(8*time.Second, "the container to restart", func() string {
		s := firstStatus(l.pod(pod))
		if s.RestartCount != 1 || s.State.Running == nil {
			return string(marshal(t, s))
		}
		return ""
	})
	if term := firstStatus(l.pod(pod)).LastTerminationState.Terminated; term == nil || term.ExitCode != 7 {
		t.Errorf("last termination = %+v, want exit code 7", term)
	}
	contains(l, "logs -p", l.skein("logs", "-p", pod), "GET /healthz 200", "exiting with code 7")
	current := l.skein("logs", pod)
	contains(l, "logs", current, "listening on")
	if n := len(current); n > 200 {
		t.Errorf("logs of the current run = %q, want one line", current)
	}
}
