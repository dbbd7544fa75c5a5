package manifest

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/objecttest"
)

const unsupportedText = `apiVersion: v1
kind: Pod
metadata: {name: a}
spec:
  schedulerName: mine
  containers:
  - {name: c, image: "i:1", resources: {limits: {cpu: 1, nvidia.com/gpu: 1}}}
---
apiVersion: example.com/v1
kind: Widget
metadata: {name: m}
`

func TestParseSupported(t *testing.T) {
	if _, err := Parse("x.yaml", []byte(unsupportedText), ""); err == nil {
		t.Error("Parse accepted unsupported input")
	}
	all, _, skipped, err := ParseSupported(t.Context(), "x.yaml", []byte(unsupportedText), "", nil)
	if err != nil {
		t.Fatal(err)
	}
	warnings := strings.Join(append(skipped, Warnings(all)...), "\n")
	want := `x.yaml:10: kind: kind Widget in example.com/v1 is a custom resource whose definition is not installed: m was skipped
x.yaml:5: pod "a": spec.schedulerName: is not supported and was skipped
x.yaml:7: pod "a": spec.containers[0].resources.limits["nvidia.com/gpu"]: is not supported and was skipped`
	if diff := cmp.Diff(want, warnings); diff != "" {
		t.Errorf("warnings (-want +got):\n%s", diff)
	}
	limits := all[0].Object.(*corev1.Pod).Spec.Containers[0].Resources.Limits
	if len(all) != 1 || len(limits) != 1 || limits.Cpu().Value() != 1 {
		t.Errorf("got %d objects with limits %v, want one Pod with only the CPU limit", len(all), limits)
	}
}

// Settings and kinds that restrict access must never be skipped.
func TestParseSupportedKeepsRestrictions(t *testing.T) {
	pod := "apiVersion: v1\nkind: Pod\nmetadata: {name: a}\nspec: {containers: [{name: c, image: 'i:1'}], "
	for _, text := range []string{
		pod + "hostnameOverride: web}",
		pod + "securityContext: {supplementalGroupsPolicy: Strict}}",
		"apiVersion: security.istio.io/v1\nkind: AuthorizationPolicy\nmetadata: {name: a}\n",
		"apiVersion: v1\nkind: Pdo\nmetadata: {name: a}\n",
	} {
		if _, _, _, err := ParseSupported(t.Context(), "x.yaml", []byte(text), "", nil); err == nil || !strings.Contains(err.Error(), "x.yaml:") {
			t.Errorf("ParseSupported(%q): got %v, want an error with the file name", text, err)
		}
	}
}

func TestIgnoredFieldsAreStoredWithWarning(t *testing.T) {
	for _, tt := range []struct{ manifest, from, to, warnings string }{
		{objecttest.PersistentVolumeClaim, "{requests: {storage: 10Gi}}", "{requests: {storage: 10Gi}, limits: {storage: 20Gi}}", "spec.resources.limits: is ignored: a claim's size is set by"},
		{objecttest.PersistentVolume, "Retain", "Recycle", "spec.persistentVolumeReclaimPolicy: is ignored: use Retain"},
		{objecttest.Service, "10.96.7.7", "10.96.7.7\n  ipFamilyPolicy: PreferDualStack", "spec.ipFamilyPolicy: is ignored: only IPv4 is supported"},
		{objecttest.Service, "10.96.7.7", "10.96.7.7\n  trafficDistribution: PreferClose", "spec.trafficDistribution: is ignored"},
		{objecttest.Service, "sessionAffinity: ClientIP", "sessionAffinity: ClientIP\n  sessionAffinityConfig: {clientIP: {timeoutSeconds: 60}}", "timeoutSeconds: is ignored: a client stays"},
	} {
		changed := strings.Replace(tt.manifest, tt.from, tt.to, 1)
		if changed == tt.manifest {
			t.Fatalf("%q is not in the manifest", tt.from)
		}
		with, err := Parse("m.yaml", []byte(changed), "")
		if err != nil {
			t.Errorf("%s: %v", tt.to, err)
			continue
		}
		without, err := Parse("m.yaml", []byte(tt.manifest), "")
		if err != nil {
			t.Fatal(err)
		}
		if warnings := Warnings(with); len(warnings) != 1 || !strings.Contains(warnings[0], tt.warnings) {
			t.Errorf("%s: got warnings %q, want one containing %q", tt.to, warnings, tt.warnings)
		}
		if cmp.Equal(without[0].Object, with[0].Object) {
			t.Errorf("%s was dropped", tt.to)
		}
	}
}

func TestNoopKindsSkipped(t *testing.T) {
	const watch = "apiVersion: monitoring.coreos.com/v1\nkind: ServiceMonitor\nmetadata: {name: m}\n"
	all, _, skipped, err := ParseApplied(t.Context(), "m.yaml", []byte(objecttest.Service+"---\n"+watch+"---\napiVersion: storage.k8s.io/v1\nkind: CSIDriver\nmetadata: {name: d}\n"), "", nil)
	if err != nil || len(all) != 1 {
		t.Fatalf("ParseApplied = %d objects, %v; want 1 object", len(all), err)
	}
	if len(skipped) != 2 || !strings.HasSuffix(skipped[0], "ServiceMonitor m is ignored: it configures a Prometheus operator") || !strings.Contains(skipped[1], "CSIDriver d is ignored") {
		t.Errorf("got skipped objects %q, want the ServiceMonitor and the CSIDriver", skipped)
	}
	if all, _, skipped, err := ParseApplied(t.Context(), "m.yaml", []byte(watch), "", nil); err != nil || len(all) > 0 || len(skipped) != 1 {
		t.Errorf("manifest with only skipped kinds: got %d objects, skipped %q, %v; want no objects and 1 skipped", len(all), skipped, err)
	}
	if all, _, err := ParseNames(t.Context(), "m.yaml", []byte(watch), "", nil); err != nil || len(all) > 0 {
		t.Errorf("ParseNames: got %d objects, %v; want none", len(all), err)
	}
	if _, _, _, err := ParseApplied(t.Context(), "m.yaml", []byte(objecttest.Service+"---\n"+strings.Replace(watch, "ServiceMonitor", "Prometheus", 1)), "", nil); err == nil {
		t.Error("a Prometheus, which runs Pods, was skipped")
	}
}

func TestParseNamesSkipsUnknownKinds(t *testing.T) {
	all, _, err := ParseNames(t.Context(), "x.yaml", []byte(unsupportedText), "", nil)
	if err != nil || len(all) != 1 || all[0].Object.GetName() != "a" {
		t.Errorf("got %d objects, %v; want only Pod a", len(all), err)
	}
}
