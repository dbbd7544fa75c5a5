package store

import (
	"errors"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/podsecurity"
	"github.com/skein-dev/skein/agent/store/internal/lookup"
	"github.com/skein-dev/skein/agent/store/restores"
	"github.com/skein-dev/skein/consensus/state"
)

var opsKey = state.Key{Kind: object.KindNamespace, Name: "ops"}

// opsWith returns the namespace ops with Pod Security labels such as "enforce: baseline".
func opsWith(labels ...string) string {
	var list string
	for _, label := range labels {
		list += "pod-security.kubernetes.io/" + label + ", "
	}
	return "{apiVersion: v1, kind: Namespace, metadata: {name: ops, labels: {" + list + "}}}\n---\n"
}

func opsPod(name, spec string) string {
	return "{apiVersion: v1, kind: Pod, metadata: {name: " + name + ", namespace: ops}, spec: {containers: [{name: c, image: 'i:1'}], " + spec + "}}\n---\n"
}

const (
	hostAccess    = "hostPID: true, volumes: [{name: v, hostPath: {path: /}}]"
	opsDeployment = `{apiVersion: apps/v1, kind: Deployment, metadata: {name: web, namespace: ops}, spec: {selector: {matchLabels: {a: b}},
  template: {metadata: {labels: {a: b}}, spec: {containers: [{name: c, image: 'i:1'}]}}}}`
)

// wantApply applies text, and checks that the error or the warnings contain want. If want is empty,
// there must be no error, and no warning about Pod Security.
func wantApply(t *testing.T, s *Store, by Writer, text, want string) {
	t.Helper()
	var got string
	if done, err := s.Apply(t.Context(), by, manifests(t, text), ApplyOptions{Force: true}); err != nil {
		got = "error: " + err.Error()
	} else {
		for _, r := range done.Results {
			for _, warning := range r.Warnings {
				if strings.Contains(warning, "PodSecurity") || strings.Contains(warning, "pod-security") {
					got += "warning: " + warning + "\n"
				}
			}
		}
	}
	if !strings.Contains(got, want) || want == "" && got != "" {
		t.Errorf("apply %s\ngot  %q\nwant %q", text, got, want)
	}
}

func TestPodSecurityModes(t *testing.T) {
	const sysctl = "securityContext: {sysctls: [{name: net.ipv4.tcp_keepalive_time, value: '60'}]}" // safe since 1.29
	for name, tt := range map[string]struct{ text, want string }{
		"no labels":        {opsWith() + opsPod("p", "hostNetwork: true"), ""},
		"baseline accepts": {opsWith("enforce: baseline") + opsPod("p", sysctl), ""},
		"baseline rejects": {opsWith("enforce: baseline") + opsPod("p", "hostNetwork: true"), `error: pod "p" in namespace ops violates PodSecurity "baseline:latest": host namespaces`},
		"version":          {opsWith("enforce: baseline", "enforce-version: v1.25") + opsPod("p", sysctl), `violates PodSecurity "baseline:v1.25"`},
		"warn":             {opsWith("warn: restricted") + opsPod("p", ""), `warning: pod/p would violate PodSecurity "restricted:latest"`},
		"template":         {opsWith("enforce: restricted") + opsDeployment, "warning: deployment/web would violate"},
		"privileged":       {opsPod("p", hostAccess) + opsWith("enforce: privileged"), ""},
		"warn grants none": {opsWith("warn: privileged") + opsPod("p", hostAccess), "does not allow"},
		"invalid level":    {opsWith("enforce: strict"), "must be one of privileged, baseline, restricted"},
		"invalid version":  {opsWith("warn-version: '1.30'"), `must be "latest" or "v1.x"`},
		"unknown mode":     {opsWith("enforced: baseline"), "has no effect"},
	} {
		t.Run(name, func(t *testing.T) { wantApply(t, newStore(), admin, tt.text, tt.want) })
	}
}

func TestPodThatPredatesTheLabel(t *testing.T) {
	s := newStore()
	pod := opsPod("p", "")
	wantApply(t, s, admin, opsWith()+pod, "")
	wantApply(t, s, admin, opsWith("enforce: restricted"), "cannot be replaced: p")
	wantApply(t, s, admin, strings.Replace(pod, "name: p,", "name: p, labels: {a: b},", 1), "warning: pod/p would violate")
	wantApply(t, s, admin, strings.Replace(pod, "i:1", "i:2", 1), "error: ")
}

func TestEditorCannotRelaxPodSecurity(t *testing.T) {
	s := newStore()
	by := Writer{Can: editor(errors.New("denied"))}
	wantApply(t, s, by, opsWith("enforce: privileged")+opsPod("p", hostAccess), "does not allow")
	wantApply(t, s, by, opsWith("enforce: privileged"), "is inactive")
	wantApply(t, s, by, opsPod("host", "hostNetwork: true"), "")
	wantApply(t, s, admin, opsWith("enforce: privileged", "audit: baseline"), "is inactive")
	wantApply(t, s, admin, opsPod("p", hostAccess), "does not allow")
	wantApply(t, s, by, opsWith("enforce: restricted", "audit: baseline"), "existing Pods violate")
	wantApply(t, s, by, opsPod("p", ""), "violates")
	for _, labels := range [][]string{
		{"audit: baseline"},
		{"enforce: restricted"},
		{"enforce: baseline", "audit: baseline"},
		{"enforce: restricted", "audit: baseline", "enforce-version: v1.0"},
	} {
		wantApply(t, s, by, opsWith(labels...), "error: denied")
	}
}

func TestOldPodSecurityLabelsOnlyWarn(t *testing.T) {
	for level, tt := range map[string]struct{ spec, before, after string }{
		"restricted": {"", "warning: pod/a would violate", "violates"},
		"privileged": {hostAccess, "does not allow", ""},
	} {
		for _, origin := range []string{"upgrade", "snapshot"} {
			t.Run(level+"/"+origin, func(t *testing.T) {
				s := newStore()
				old := &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "ops", UID: "ops", Labels: map[string]string{podsecurity.LabelEnforce: level}}}
				switch origin {
				case "upgrade":
					put(t, s, old, 0)
				case "snapshot":
					source := newStore()
					put(t, source, old, 0)
					restoreAll(t, source, s)
				}
				wantApply(t, s, admin, opsWith("enforce: "+level), "skein auth activate namespace/ops")
				wantApply(t, s, admin, opsPod("a", tt.spec), tt.before)
				if got := s.Activation().InactivePodSecurity(); len(got) != 1 || len(object.PoliciesOf(got[0])) > 0 {
					t.Fatalf("InactivePodSecurity() = %v, want one namespace that grants nothing", got)
				}
				if _, err := s.Activation().ActivatePodSecurity(t.Context(), Writer{Can: editor(errors.New("denied"))}, opsKey); err == nil {
					t.Error("an editor activated the label")
				}
				if result, err := s.Activation().ActivatePodSecurity(t.Context(), admin, opsKey); result.Action != "configured" || err != nil {
					t.Fatalf("ActivatePodSecurity() = %q, %v", result.Action, err)
				}
				wantApply(t, s, admin, opsPod("b", tt.spec), tt.after)

				restored := newStore()
				restoreAll(t, s, restored)
				wantApply(t, restored, admin, opsPod("c", tt.spec), tt.after)
				row, _ := restored.state().Get(opsKey)
				ns, _ := lookup.DecodeNamespace(row)
				if grants := object.PoliciesOf(ns); slices.Contains(grants, object.AnnotationHostPath) != (level == "privileged") {
					t.Errorf("nodes get the policies %q", grants)
				}
			})
		}
	}
}

// restoreAll restores the Namespaces and Pods of one store into another.
func restoreAll(t *testing.T, from, to *Store) {
	t.Helper()
	var saved []*manifest.Saved
	var prerequisites []manifest.Manifest
	for _, row := range slices.Concat(from.state().List(object.KindNamespace, "", ""), from.state().List(object.KindPod, "", "")) {
		item, err := manifest.FromSnapshot(row)
		if err != nil {
			t.Fatal(err)
		}

		saved = append(saved, item)
		if restores.IsPrerequisite(item) {
			prerequisites = append(prerequisites, item.Manifest)
		}
	}
	if _, err := to.Restores().Restore(t.Context(), admin.From(FromRestore), saved, prerequisites, false); err != nil {
		t.Fatalf("restore: %v", err)
	}
}
