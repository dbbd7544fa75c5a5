package store

import (
	"errors"
	"strings"
	"testing"

	"github.com/skein-dev/skein/agent/object/manifest"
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

func TestClusterRoleBindingNeedsSubjectNamespace(t *testing.T) {
	_, err := manifest.Parse("m.yaml", []byte(strings.Replace(accessText, ", namespace: default", "", 1)), "")
	if err == nil || !strings.Contains(err.Error(), `clusterrolebinding "system:state": subjects[0].namespace: is required`) {
		t.Errorf("Parse() = %v, want an error for the missing namespace", err)
	}
}

func TestRBACRequiresAdmin(t *testing.T) {
	s := withDefault(t)
	denied := errors.New("permission denied for anna")
	_, err := s.Apply(t.Context(), Writer{Name: "anna", Can: editor(denied)}, manifests(t, accessText), ApplyOptions{})
	if !errors.Is(err, denied) {
		t.Errorf("Apply() by a non-administrator = %v, want the permission error", err)
	}
	if _, err := s.Apply(t.Context(), Writer{Name: "anna", Can: editor(denied)}, manifests(t, accessText[:strings.Index(accessText, "---")]), ApplyOptions{}); err != nil {
		t.Errorf("apply ServiceAccount: %v", err)
	}
}
