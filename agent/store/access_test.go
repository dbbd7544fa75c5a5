package store

import (
	"errors"
	"strings"
	"testing"

	"github.com/skein-dev/skein/agent/manifest"
)

const accessText = `
{apiVersion: v1, kind: ServiceAccount, metadata: {name: state}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: "system:state"}
rules: [{apiGroups: [""], resources: [pods], verbs: [list]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: "system:state"}
roleRef: {kind: ClusterRole, name: "system:state"}
subjects: [{kind: ServiceAccount, name: state, namespace: default}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: state}
roleRef: {kind: ClusterRole, name: "system:state"}
subjects: [{kind: ServiceAccount, name: state, namespace: default}]
---
apiVersion: v1
kind: Pod
metadata: {name: state}
spec: {serviceAccountName: state, containers: [{name: c, image: "i:1"}]}
`

func TestRoleBindingsWarnOnce(t *testing.T) {
	s := withDefault(t)
	done, err := s.Apply(t.Context(), Writer{}, manifests(t, accessText), ApplyOptions{})
	if err != nil {
		t.Fatal(err)
	}
	var warnings []string
	for _, r := range done.Results {
		warnings = append(warnings, r.Warnings...)
	}
	if len(warnings) != 1 || !strings.HasSuffix(warnings[0], "pod/state may fail without access to the API") {
		t.Errorf("Apply() warnings = %q, want one that names pod/state", warnings)
	}
}

// As in Kubernetes, a ServiceAccount subject defaults to the namespace of the RoleBinding.
func TestRoleBindingSubjectNamespaceDefault(t *testing.T) {
	cluster, namespaced, found := strings.Cut(accessText, "kind: RoleBinding")
	if !found {
		t.Fatal("the manifest has no RoleBinding")
	}
	bare := strings.Replace(namespaced, ", namespace: default", "", 1)
	done, err := withDefault(t).Apply(t.Context(), Writer{}, manifests(t, "apiVersion: rbac.authorization.k8s.io/v1\nkind: RoleBinding"+bare), ApplyOptions{})
	if err != nil {
		t.Fatal(err)
	}
	if warnings := done.Results[0].Warnings; len(warnings) != 1 || !strings.HasSuffix(warnings[0], "pod/state may fail without access to the API") {
		t.Errorf("Apply() warnings = %q, want one that names pod/state", warnings)
	}
	_, err = manifest.Parse("m.yaml", []byte(strings.Replace(cluster, ", namespace: default", "", 1)+namespaced), "")
	if err == nil || !strings.Contains(err.Error(), `clusterrolebinding "system:state": subjects[0].namespace: is required`) {
		t.Errorf("ClusterRoleBinding without a subject namespace: Parse() = %v, want an error for the missing namespace", err)
	}
}

func TestRBACRequiresAdmin(t *testing.T) {
	s := withDefault(t)
	denied := errors.New("permission denied for anna")
	_, err := s.Apply(t.Context(), Writer{Name: "anna", Denied: denied}, manifests(t, accessText), ApplyOptions{})
	if !errors.Is(err, denied) {
		t.Errorf("Apply() by a non-administrator = %v, want the permission error", err)
	}
	if _, err := s.Apply(t.Context(), Writer{Name: "anna", Denied: denied}, manifests(t, accessText[:strings.Index(accessText, "---")]), ApplyOptions{}); err != nil {
		t.Errorf("apply ServiceAccount: %v", err)
	}
}
