package connect_test

import (
	"fmt"
	"strings"
	"testing"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/backend"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const monitorManifest = `apiVersion: apps/v1
kind: DaemonSet
metadata: {name: monitor}
spec:
  selector: {matchLabels: {app: monitor}}
  template:
    metadata: {labels: {app: monitor}}
    spec:
      schedulerName: mine
      volumes: [{name: v, hostPath: {path: /proc}}]
      containers: [{name: c, image: "i:1"}]
---
{apiVersion: example.com/v1, kind: Widget, metadata: {name: m}}
---
{apiVersion: v1, kind: ConfigMap, metadata: {name: a, namespace: nowhere}}
`

// The manifest has two types of errors: those that the parser finds, and those that depend on the
// cluster's state.
func TestApplyReportsAllErrorsAtOnce(t *testing.T) {
	w := apitest.New(t)
	before := w.Consensus.Store().Index()
	_, _, err := applyAll(w, &skeinv1.ApplyRequest{}, monitorManifest)
	apitest.WantError(t, err, connect.CodeInvalidArgument, backend.ExitUsage)
	for _, want := range []string{"spec.schedulerName", "kind Widget in example.com/v1", `namespace "nowhere" not found`, "hostPath volumes (daemonset/monitor: spec.template.spec.volumes[0].hostPath)"} {
		if !strings.Contains(err.Error(), want) {
			t.Errorf("%q not found in:\n%v", want, err)
		}
	}
	if now := w.Consensus.Store().Index(); now != before {
		t.Error("the store was modified")
	}
}

func TestApplyAllowUnsupported(t *testing.T) {
	w := apitest.New(t)
	w.MustApply("{apiVersion: v1, kind: Namespace, metadata: {name: default, annotations: {skein.dev/host-path: allow}}}")
	text := monitorManifest[:strings.LastIndex(monitorManifest, "---")]
	result, out, err := applyAll(w, &skeinv1.ApplyRequest{AllowUnsupported: true}, text)
	if err != nil || result != "daemonset/monitor created" {
		t.Fatalf("apply with AllowUnsupported = %q, %v; want daemonset/monitor created", result, err)
	}
	warnings := strings.Join(out.GetWarnings(), "\n")
	for _, want := range []string{"m was skipped", "spec.schedulerName: is not supported and was skipped"} {
		if !strings.Contains(warnings, want) {
			t.Errorf("%q not found in:\n%s", want, warnings)
		}
	}
}

func TestOneBadFieldRejectsWholeManifest(t *testing.T) {
	w := apitest.New(t)
	var text strings.Builder
	for i := range 1000 {
		fmt.Fprintf(&text, "---\n{apiVersion: v1, kind: ConfigMap, metadata: {name: c%d}, data: {a: b}}\n", i)
	}
	before := w.Consensus.Store().Index()
	_, _, err := applyAll(w, &skeinv1.ApplyRequest{}, strings.Replace(text.String(), "{name: c700}, data", "{name: c700}, dta", 1))
	if err == nil || !strings.Contains(err.Error(), `t.yaml:1402: configmap "c700": dta: unknown field; did you mean data?`) || w.Consensus.Store().Index() != before {
		t.Errorf("store index went from %d to %d with error %v; want no write and an error that names the bad field", before, w.Consensus.Store().Index(), err)
	}
	if _, out, err := applyAll(w, &skeinv1.ApplyRequest{}, text.String()); err != nil || len(out.GetApplied()) != 1000 {
		t.Errorf("apply without the bad field: got %d objects, %v; want 1000", len(out.GetApplied()), err)
	}
}
