package store

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/rbac"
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

func TestBindingsAreInactiveDuringUpgrade(t *testing.T) {
	s := withDefault(t)
	s.cfg.Format = func() uint32 { return rbac.FormatEnforced - 1 }
	done, err := s.Apply(t.Context(), admin, manifests(t, accessText), ApplyOptions{})
	if err != nil {
		t.Fatal(err)
	}
	inactive := authz.InactiveBindings(s.state())
	if len(inactive) != 2 || s.authorizer.HasBinding(DefaultNamespace, "state") || !strings.Contains(fmt.Sprint(done.Results), "after all nodes are upgraded") {
		t.Fatalf("inactive bindings = %v, results = %v; want two, with warnings", inactive, done.Results)
	}
	if _, err := s.ActivateBinding(t.Context(), admin, inactive[0].Key); err == nil {
		t.Error("ActivateBinding() succeeded before the upgrade was complete")
	}
	s.cfg.Format = nil
	if _, err := s.ActivateBinding(t.Context(), admin, inactive[0].Key); err != nil || !s.authorizer.HasBinding(DefaultNamespace, "state") {
		t.Errorf("ActivateBinding() = %v, want the binding to take effect", err)
	}
}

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
