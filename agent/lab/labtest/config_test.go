//go:build lab

package labtest

import (
	"strings"
	"syscall"
	"testing"
	"time"
)

const configReader = `
apiVersion: apps/v1
kind: Deployment
metadata: {name: keep}
spec:
  replicas: 2
  strategy: {rollingUpdate: {maxSurge: 1, maxUnavailable: 0}}
  selector: {matchLabels: {app: keep}}
  template:
    metadata: {labels: {app: keep}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
      - name: main
        image: "skein/demo:v1"
        args: [sleep]
        env: [{name: PASSWORD, valueFrom: {secretKeyRef: {name: db, key: password}}}]
        volumeMounts: [{name: conf, mountPath: /conf}]
      volumes: [{name: conf, configMap: {name: app}}]
`

// checkConfig returns "" if there are two ready Pods and both see the configuration want. Otherwise
// it describes the difference.
func (l *lab) checkConfig(want string) string {
	l.Helper()
	for _, p := range l.pods("app=keep") {
		if !isReady(&p) {
			return p.Name + " is not ready"
		}
		got := l.readFile(p.Name, "/conf/mode")
		if env := l.try("exec", p.Name, "--", "/bin/demo", "env").out; strings.Contains(env, "PASSWORD="+secondCanary) {
			got += " second"
		}
		if got != want {
			return p.Name + " reads " + got + ", want " + want
		}
	}
	if n := len(l.pods("app=keep")); n != 2 {
		return "want exactly two Pods"
	}
	return ""
}

func TestConfigMapAndSecretChangesRollOut(t *testing.T) {
	l := startLab(t, 3)
	l.apply(conf("one") + secret(canary) + configReader)
	l.await(20*time.Second, "both Pods to read the first ConfigMap", func() string { return l.checkConfig("one") })
	before := l.pods("app=keep")[0]

	l.apply(conf("two"))
	took := l.await(20*time.Second, "both Pods to read the second ConfigMap", func() string { return l.checkConfig("two") })
	t.Logf("the new ConfigMap reached two Pods in %.2f s", took.Seconds())
	l.apply(secret(secondCanary))
	l.await(20*time.Second, "both Pods to get the new password", func() string { return l.checkConfig("two second") })
	if got := l.try("get", "pod", before.Name); got.code == 0 {
		t.Errorf("Pod %s still exists after the rollout", before.Name)
	}

	l.skein("delete", "configmap", "app")
	pod := l.pods("app=keep")[0]
	if err := syscall.Kill(l.mainPID(pod.Spec.NodeName, "main"), syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	l.await(20*time.Second, "the container to restart without the ConfigMap", func() string {
		if firstStatus(l.pod(pod.Name)).RestartCount == 0 {
			return "not yet"
		}
		return l.checkConfig("two second")
	})
	l.skein("scale", "deploy/keep", "--replicas", "1")
	l.skein("scale", "deploy/keep", "--replicas", "2")
	l.await(20*time.Second, "a new Pod to read the ConfigMap's snapshot", func() string { return l.checkConfig("two second") })

	got := l.try("restart", "deploy/keep", "--timeout", "2s")
	if got.code != 3 || !strings.Contains(got.err, `ConfigMap "app" is missing`) {
		t.Errorf("a restart without the ConfigMap: got exit code %d, want 3 and an error about the ConfigMap: %s", got.code, got.err)
	}
	l.apply(conf("three"))
	l.await(20*time.Second, "both Pods to read the third ConfigMap", func() string { return l.checkConfig("three second") })
	l.skein("delete", "deployment", "keep")
	l.await(10*time.Second, "the snapshots to be deleted", func() string {
		if got := l.skein("get", "configmaps,secrets", "-o", "name"); strings.Contains(got, "app-") || strings.Contains(got, "db-") {
			return got
		}
		return ""
	})
}
