package store

import (
	"errors"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
)

// TestANamespaceAllowsWhatAnAdministratorAppliesSo has namespaces that are there, and that come
// with the manifest. A manifest that is applied again takes nothing back.
func TestANamespaceAllowsWhatAnAdministratorAppliesSo(t *testing.T) {
	for name, text := range map[string]string{"there": needy, "new": strings.ReplaceAll("{apiVersion: v1, kind: Namespace, metadata: {name: ops}}\n---"+needy, "metadata: {name: ", "metadata: {namespace: ops, name: ")} {
		s := withDefault(t)
		space := map[string]string{"there": "default", "new": "ops"}[name]
		if _, err := s.Apply(t.Context(), Writer{Denied: errors.New("not an administrator")}, manifests(t, text), ApplyOptions{Allow: true}); err == nil {
			t.Errorf("%s: somebody else may", name)
		}
		done, err := s.Apply(t.Context(), Writer{}, manifests(t, text), ApplyOptions{Allow: true})
		if err != nil {
			t.Errorf("%s: %v", name, err)
			continue
		}
		var told []string
		for _, r := range done.Results {
			told = append(told, r.Warnings...)
		}
		if !strings.Contains(strings.Join(told, "\n"), "namespace/"+space+": its Pods may have from now on what they ask for: hostPath volumes, privileged containers") {
			t.Errorf("%s: told %q", name, told)
		}
		again, err := s.Apply(t.Context(), Writer{}, manifests(t, text), ApplyOptions{})
		if err != nil {
			t.Errorf("%s, again: %v", name, err)
			continue
		}
		for _, r := range again.Results {
			if r.Action != "unchanged" {
				t.Errorf("%s: applied again, %s is %s", name, r.Key, r.Action)
			}
		}
		row, _ := s.state().Get(state.Key{Kind: object.KindNamespace, Name: space})
		ns, err := object.Decode[corev1.Namespace](row)
		if err != nil {
			t.Fatal(err)
		}
		caps := map[string]string{"there": "NET_ADMIN,SYS_PTRACE,SYS_TIME", "new": "NET_ADMIN,SYS_TIME"}[name]
		if a := ns.Annotations; a[object.AnnotationHostPath] != "allow" || a[object.AnnotationPrivileged] != "allow" || a[object.AnnotationCapabilities] != caps {
			t.Errorf("%s: it allows %v", name, ns.Annotations)
		}
	}
}

func TestPermissionsOutliveAManifestThatNamesTheNamespace(t *testing.T) {
	t.Parallel()
	s := withDefault(t)
	apply := func(annotations, pod, capabilities string, allow bool) error {
		text := "{apiVersion: v1, kind: Namespace, metadata: {name: ops, annotations: {" + annotations + "}}}\n---\n" +
			"{apiVersion: v1, kind: Pod, metadata: {namespace: ops, name: " + pod + "}, spec: {containers: [" +
			"{name: c, image: 'web:1', securityContext: {capabilities: {add: [" + capabilities + "]}}}]}}"
		_, err := s.Apply(t.Context(), Writer{}, manifests(t, text), ApplyOptions{Allow: allow})
		return err
	}
	for _, step := range []struct {
		annotations, pod, capabilities string
		allow, refused                 bool
	}{
		{pod: "granted", capabilities: "NET_ADMIN", allow: true},
		{pod: "kept", capabilities: "NET_ADMIN"},
		{pod: "more", capabilities: "NET_ADMIN, SYS_TIME", refused: true},
		{pod: "more", capabilities: "NET_ADMIN, SYS_TIME", allow: true},
		{annotations: "skein.dev/privileged: allow", pod: "named", capabilities: "SYS_ADMIN"},
		{pod: "revoked", capabilities: "SYS_ADMIN", refused: true},
	} {
		if err := apply(step.annotations, step.pod, step.capabilities, step.allow); (err != nil) != step.refused {
			t.Errorf("%+v: error = %v", step, err)
		}
	}
}

func TestWhatWasAskedForInADryRunIsNotAllowed(t *testing.T) {
	s := withDefault(t)
	before := s.state().Index()
	if _, err := s.Apply(t.Context(), Writer{}, manifests(t, needy), ApplyOptions{Allow: true, DryRun: true}); err != nil || s.state().Index() != before {
		t.Errorf("the store went from %d to %d, %v", before, s.state().Index(), err)
	}
}
