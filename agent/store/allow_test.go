package store

import (
	"errors"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
)

// TestApplyAllow covers both an existing namespace and one in the manifest. Applying the manifest
// again must not revoke the privileges.
func TestApplyAllow(t *testing.T) {
	for name, text := range map[string]string{"existing": privilegedWorkloads, "new": strings.ReplaceAll("{apiVersion: v1, kind: Namespace, metadata: {name: ops}}\n---"+privilegedWorkloads, "metadata: {name: ", "metadata: {namespace: ops, name: ")} {
		s := withDefault(t)
		namespace := map[string]string{"existing": "default", "new": "ops"}[name]
		if _, err := s.Apply(t.Context(), Writer{Can: editor(errors.New("not an administrator"))}, manifests(t, text), ApplyOptions{Allow: true}); err == nil {
			t.Errorf("%s: apply succeeded for a non-administrator", name)
		}
		done, err := s.Apply(t.Context(), admin, manifests(t, text), ApplyOptions{Allow: true})
		if err != nil {
			t.Errorf("%s: %v", name, err)
			continue
		}
		var warnings []string
		for _, r := range done.Results {
			warnings = append(warnings, r.Warnings...)
		}
		if !strings.Contains(strings.Join(warnings, "\n"), "namespace/"+namespace+": Pods in this namespace are now allowed to use: hostPath volumes, privileged containers") {
			t.Errorf("%s: warnings = %q, want one that lists the granted privileges", name, warnings)
		}
		again, err := s.Apply(t.Context(), admin, manifests(t, text), ApplyOptions{})
		if err != nil {
			t.Errorf("%s: second apply: %v", name, err)
			continue
		}
		for _, r := range again.Results {
			if r.Action != "unchanged" {
				t.Errorf("%s: second apply: %s is %s, want unchanged", name, r.Key, r.Action)
			}
		}
		row, _ := s.state().Get(state.Key{Kind: object.KindNamespace, Name: namespace})
		ns, err := object.Decode[corev1.Namespace](row)
		if err != nil {
			t.Fatal(err)
		}
		caps := map[string]string{"existing": "NET_ADMIN,SYS_PTRACE,SYS_TIME", "new": "NET_ADMIN,SYS_TIME"}[name]
		if a := ns.Annotations; a[object.AnnotationHostPath] != "allow" || a[object.AnnotationPrivileged] != "allow" || a[object.AnnotationCapabilities] != caps {
			t.Errorf("%s: namespace annotations = %v, want them to allow hostPath, privileged containers and the capabilities", name, ns.Annotations)
		}
	}
}

func TestApplyKeepsGrantedPrivileges(t *testing.T) {
	t.Parallel()
	s := withDefault(t)
	apply := func(annotations, pod, capabilities string, allow bool) error {
		text := "{apiVersion: v1, kind: Namespace, metadata: {name: ops, annotations: {" + annotations + "}}}\n---\n" +
			"{apiVersion: v1, kind: Pod, metadata: {namespace: ops, name: " + pod + "}, spec: {containers: [" +
			"{name: c, image: 'web:1', securityContext: {capabilities: {add: [" + capabilities + "]}}}]}}"
		_, err := s.Apply(t.Context(), admin, manifests(t, text), ApplyOptions{Allow: allow})
		return err
	}
	for _, step := range []struct {
		annotations, pod, capabilities string
		allow, wantErr                 bool
	}{
		{pod: "granted", capabilities: "NET_ADMIN", allow: true},
		{pod: "kept", capabilities: "NET_ADMIN"},
		{pod: "more", capabilities: "NET_ADMIN, SYS_TIME", wantErr: true},
		{pod: "more", capabilities: "NET_ADMIN, SYS_TIME", allow: true},
		{annotations: "skein.dev/privileged: allow", pod: "named", capabilities: "SYS_ADMIN"},
		{pod: "revoked", capabilities: "SYS_ADMIN", wantErr: true},
	} {
		if err := apply(step.annotations, step.pod, step.capabilities, step.allow); (err != nil) != step.wantErr {
			t.Errorf("step %+v: Apply() = %v, want an error only if wantErr is set", step, err)
		}
	}
}

func TestApplyAllowDryRun(t *testing.T) {
	s := withDefault(t)
	before := s.state().Index()
	if _, err := s.Apply(t.Context(), admin, manifests(t, privilegedWorkloads), ApplyOptions{Allow: true, DryRun: true}); err != nil || s.state().Index() != before {
		t.Errorf("index went from %d to %d, error %v; want no change", before, s.state().Index(), err)
	}
}
