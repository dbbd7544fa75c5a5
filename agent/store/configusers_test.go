package store

import (
	"strings"
	"testing"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
)

const shopWorkloads = `
{apiVersion: apps/v1, kind: StatefulSet, metadata: {name: db}, spec: {serviceName: db, selector: {matchLabels: {app: db}}, template: {metadata: {labels: {app: db}}, spec: {containers: [{name: c, image: "i:v1", envFrom: [{secretRef: {name: shop}}]}]}}}}
---
{apiVersion: apps/v1, kind: StatefulSet, metadata: {name: files}, spec: {serviceName: files, selector: {matchLabels: {app: files}}, template: {metadata: {labels: {app: files}}, spec: {containers: [{name: c, image: i}], volumes: [{name: v, secret: {secretName: shop}}]}}}}
---
{apiVersion: apps/v1, kind: Deployment, metadata: {name: web}, spec: {selector: {matchLabels: {app: web}}, template: {metadata: {labels: {app: web}}, spec: {containers: [{name: c, image: i, envFrom: [{secretRef: {name: shop}}]}]}}}}
`

func TestRestartNeededWarning(t *testing.T) {
	s := newFixture(t)
	const secret = "\n---\n{apiVersion: v1, kind: ConfigMap, metadata: {name: shop}, data: {a: %s}}"
	workloads := strings.ReplaceAll(strings.ReplaceAll(shopWorkloads, "secretRef", "configMapRef"), "secret: {secretName", "configMap: {name")
	restart := `statefulset/db keeps the old values of configmap "shop" until its Pods restart; to restart them, run: skein rollout restart statefulset/db`
	for _, step := range []struct{ text, value, want string }{
		{workloads + secret, "b", ""},
		{secret, "b", ""},
		{secret, "c", restart},
		{strings.Replace(workloads, "i:v1", "i:v2", 1) + secret, "d", ""}, // the new image restarts the StatefulSet anyway
	} {
		warnings, _ := s.apply(ApplyOptions{}, step.text, step.value)
		if got := strings.Join(warnings, "\n"); got != step.want {
			t.Errorf("a: %s: warnings = %q, want %q", step.value, got, step.want)
		}
	}
}

func TestInUseWarning(t *testing.T) {
	s := newFixture(t)
	s.apply(ApplyOptions{}, "%s", strings.ReplaceAll(strings.ReplaceAll(shopWorkloads, "secretRef", "configMapRef"), "secret: {secretName", "configMap: {name"))
	for _, tt := range []struct{ name, deleting, want string }{
		{"other", "", ""},
		{"shop", "", `configmap "shop" is still in use: containers of statefulset/db, statefulset/files cannot restart until the configmap is recreated; deployment/web will keep running with a copy but cannot roll out changes until the configmap is recreated`},
		{"shop", "db files", `configmap "shop" is still in use: deployment/web will keep running with a copy but cannot roll out changes until the configmap is recreated`},
		{"shop", "db files web", ""},
	} {
		got, err := s.InUseWarning(state.Key{Kind: object.KindConfigMap, Namespace: DefaultNamespace, Name: tt.name}, func(key state.Key) bool {
			return strings.Contains(tt.deleting, key.Name)
		})
		if err != nil || got != tt.want {
			t.Errorf("%s, also deleting %q: got %v, %q, want %q", tt.name, tt.deleting, err, got, tt.want)
		}
	}
}
