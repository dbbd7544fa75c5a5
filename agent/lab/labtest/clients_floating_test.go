//go:build lab && clients

package labtest

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// startFloatingLab starts a lab whose clients use the router's floating address.
func startFloatingLab(t *testing.T) *kubeLab {
	t.Helper()
	l := startLab(t, 3)
	followers(l)
	l.apply(floatingRouter)
	w := l.newRemoteUser("n1", "admin")
	w.awaitFloatingKubeconfig()
	return &kubeLab{lab: l, home: w.home, netns: w.place.Path}
}

// Clients with other TLS libraries and configuration loaders accept the floating address.
func TestClientsFloatingTools(t *testing.T) {
	k := startFloatingLab(t)
	k.importImage(toolsImage)
	k.subtest("opentofu", testOpenTofu)
	k.subtest("python", testPython)
}

// The test backs "When a node fails" in docs/deploy/helm.md.
func TestClientsFloatingHelm(t *testing.T) {
	k := startFloatingLab(t)
	chart := filepath.Join(k.TempDir(), "app")
	k.writeFile(filepath.Join(chart, "Chart.yaml"), "{apiVersion: v2, name: app, version: 1.0.0}")
	k.writeFile(filepath.Join(chart, "templates", "app.yaml"), strings.Replace(lateDeployment, `{late: "yes"}`, `{ {{ .Values.step }}: "yes" }`, 1)+`
{{- range until 20 }}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: "part-{{ . }}"}
data: {step: "{{ $.Values.step }}"}
{{- end }}
`)
	// A step's Pod starts only after allow.
	allow := func(step string) { k.skein("label", "nodes", "n1", "n2", "n3", step+"=yes") }
	upgrade := func(step string) []string {
		return []string{"upgrade", "--install", "app", chart, "--wait", "--timeout", "150s", "--set", "step=" + step}
	}
	status := func() string {
		var release struct{ Info struct{ Status string } }
		if err := json.Unmarshal([]byte(k.run("helm", "status", "app", "-o", "json")), &release); err != nil {
			t.Fatal(err)
		}
		return release.Info.Status
	}
	// interrupt cuts the holder's power once an object shows the step.
	interrupt := func(step, object string, flags ...string) result {
		done := make(chan result, 1)
		cmd := k.client("helm", append(upgrade(step), flags...)...)
		go func() { done <- k.do(cmd) }()
		holder := k.holder(floatingAddress)
		leader, _ := k.leader()
		k.await(time.Minute, object, func() string {
			if got := k.skein("get", object, "-o", "json"); !strings.Contains(got, `"`+step+`"`) {
				return got
			}
			return ""
		})
		if step == "waiting" {
			time.Sleep(3 * time.Second) // Helm does not report that it has started to wait
		}
		k.killUnpredicted("only the client is under test", holder)
		start := time.Now()
		k.await(time.Minute, "a leader", func() string { return k.try("label", "--overwrite", "node", holder, "cut=yes").err })
		allow(step)
		got := <-done
		t.Logf("%s lost power (leader %s) while Helm was %s: exit code %d after %.1f s, release %s\n%s",
			holder, leader, step, got.code, time.Since(start).Seconds(), status(), got.err)
		k.lab.lab("heal")
		k.awaitNode(time.Minute, holder, "True AgentReady")
		followers(k.lab)
		return got
	}
	allow("first")
	k.run("helm", upgrade("first")...)

	if got := interrupt("waiting", "deploy/late"); got.code != 0 || status() != "deployed" {
		t.Errorf("an upgrade that was waiting: got %+v, want success", got)
	}

	// Helm does not repeat a write, so the upgrade may fail. Running it again must be enough.
	got := interrupt("writing", "configmap/part-1", "--qps", "2", "--burst-limit", "1")
	if want := map[bool]string{true: "deployed", false: "failed"}[got.code == 0]; status() != want {
		t.Errorf("an upgrade that was writing: got %+v and the status %s, want %s", got, status(), want)
	}
	k.run("helm", upgrade("writing")...)
	k.expectField("configmap/part-19", ".data.step", "writing")

	// A release stays pending if Helm cannot record the outcome. A rollback recovers it.
	stuck := k.client("helm", upgrade("stuck")...)
	k.background(stuck)
	k.await(time.Minute, "a pending release", func() string {
		if got := status(); got != "pending-upgrade" {
			return fmt.Sprintf("the status is %s", got)
		}
		return ""
	})
	if err := stuck.Process.Kill(); err != nil {
		t.Fatal(err)
	}
	allow("stuck")
	contains(k.lab, "the next upgrade", k.do(k.client("helm", upgrade("stuck")...)).err, "another operation")
	k.run("helm", "rollback", "app", "--wait")
	k.run("helm", upgrade("stuck")...)
}
