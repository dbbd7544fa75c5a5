package replica_test

import (
	"fmt"
	"strings"
	"testing"

	"k8s.io/apiserver/pkg/authentication/user"

	"github.com/skein-dev/skein/agent/api/kube/hookview"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/agent/store/webhook"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// denyCreation enforces an admission policy that refuses new objects of a resource.
func (s *shop) denyCreation(resource string) {
	s.T.Helper()
	policy := fmt.Sprintf(`apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: closed}
spec:
  validations: [{expression: "false", message: not today}]
  matchConstraints:
    resourceRules: [{operations: [CREATE], apiGroups: ["*"], apiVersions: ["*"], resources: [%s]}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: closed}
spec: {policyName: closed, validationActions: [Deny]}
`, resource)
	parsed, err := manifest.Parse("policy.yaml", []byte(policy), "default")
	if err != nil {
		s.T.Fatal(err)
	}
	if _, err := s.objects.Apply(s.Ctx, writerNamed("ana"), parsed, store.ApplyOptions{}); err != nil {
		s.T.Fatal(err)
	}

	client := webhook.NewClient(webhook.ClientConfig{State: func() *state.Store { return s.Store }})
	s.webhooks = webhook.New(webhook.Config{
		Client: client, Views: hookview.New(s.objects.Definitions(), client.Call), Unsealed: s.objects.Unsealed,
	})
}

func TestUndoAdmitsObjectsThatWaitForDeletion(t *testing.T) {
	t.Parallel()
	service := func(name string) string {
		return fmt.Sprintf(`---
apiVersion: v1
kind: Service
metadata:
  name: %s
  labels: {app.kubernetes.io/part-of: default}
spec: {selector: {app: web}, ports: [{port: 80}]}
`, name)
	}
	sameJobRunning := strings.NewReplacer("migrate-2", "migrate-1", "migrate2:works", "migrate2:endless")

	for resource, releases := range map[string][]string{
		"services": {shopVersion(1) + service("old"), shopVersion(2) + service("new")},
		"jobs":     {shopVersion(1), shopVersion(2), sameJobRunning.Replace(shopVersion(2))},
	} {
		t.Run(resource, func(t *testing.T) {
			withShop(t, func(s *shop) {
				for _, manifests := range releases {
					s.newApplier("ana").apply(manifests)
				}
				ben := writerNamed("ben")
				ben.User = &user.DefaultInfo{Name: "ben"}
				if _, err := s.callUndo(&skeinv1.UndoReleaseRequest{To: 1}, ben); err != nil {
					s.T.Fatalf("without a policy, the undo returned %v", err)
				}

				s.denyCreation(resource)

				_, err := s.callUndo(&skeinv1.UndoReleaseRequest{To: 1}, ben)
				if err == nil || !strings.Contains(err.Error(), "not today") {
					s.T.Errorf("the undo returned %v, want the policy's refusal", err)
				}
			})
		})
	}
}
