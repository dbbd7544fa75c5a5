package webhook_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	admissionv1 "k8s.io/api/admissionregistration/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apiserver/pkg/authentication/user"
	"sigs.k8s.io/yaml"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/auth/audit"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const policiesPath = "/apis/admissionregistration.k8s.io/v1/validatingadmissionpolicies"

// policy returns the manifest of a policy for all operations on resources.
func policy(name, resources, spec string) string {
	return fmt.Sprintf(`{apiVersion: admissionregistration.k8s.io/v1, kind: ValidatingAdmissionPolicy, metadata: {name: %s}, spec: {%s,
  matchConstraints: {resourceRules: [{operations: ["*"], apiGroups: ["*"], apiVersions: ["*"], resources: [%s]}]}}}`, name, spec, resources)
}

func binding(name, spec string) string {
	return fmt.Sprintf(`{apiVersion: admissionregistration.k8s.io/v1, kind: ValidatingAdmissionPolicyBinding, metadata: {name: %s}, spec: {policyName: %[1]s, %s}}`, name, spec)
}

func join(manifests ...string) string { return strings.Join(manifests, "\n---\n") }

const (
	refuseAll = `validations: [{expression: "false", message: not today}]`
	denies    = "validationActions: [Deny]"
)

func TestPolicyCannotLockOutAdministrator(t *testing.T) {
	f := newFixture(t)
	f.MustApply(join(policy("all", `"*/*"`, refuseAll), binding("all", denies)))
	_, err := f.Apply(configMap("a"))
	wantError(t, err, "configmap/a: ValidatingAdmissionPolicy 'all' with binding 'all' denied request: not today")
	f.kube.Do("POST", core+"configmaps", configMap("a")).Want(422, "not today")
	f.kube.Do("POST", "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews", "{spec: {resourceAttributes: {verb: get, resource: pods}}}").Want(201)
	f.kube.Do("PATCH", policiesPath+"/all", `{"metadata": {"labels": {"a": "b"}}}`).Want(200)
	f.MustApply(binding("all", "validationActions: [Deny, Audit]"))
	if _, err := f.Root.CreateToken(t.Context(), &skeinv1.CreateTokenRequest{Role: "admin"}); err != nil {
		t.Errorf("create a token: %v", err)
	}
	f.kube.Do("DELETE", policiesPath+"/all", "").Want(200)
	f.MustApply(configMap("a"))
}

func TestPoliciesOfEarlierReleasesOnlyWarn(t *testing.T) {
	f := newFixture(t)
	var old, broken admissionv1.ValidatingAdmissionPolicy
	oldText, brokenText := policy("old", "configmaps", refuseAll), policy("broken", "secrets", `validations: [{expression: "object."}]`)
	for text, into := range map[string]*admissionv1.ValidatingAdmissionPolicy{oldText: &old, brokenText: &broken} {
		if err := yaml.Unmarshal([]byte(text), into); err != nil {
			t.Fatal(err)
		}
		into.UID = "uid"
		f.Put(into)
	}
	f.kube.Do("PATCH", policiesPath+"/old", `{"metadata": {"annotations": {"skein.dev/active": "true"}}}`).Want(200)
	resp, err := f.Apply(join(oldText, brokenText, binding("old", denies), binding("broken", denies)))
	if err != nil || !strings.Contains(resp.String(), "skein auth activate validatingadmissionpolicy/old") {
		t.Fatalf("applying the unchanged policies returned %v, %v; want a warning", resp, err)
	}
	if resp, err := f.Apply(configMap("a")); err != nil || !strings.Contains(resp.String(), "not today") {
		t.Errorf("Apply returned %v, %v; want a warning", resp, err)
	}
	if got := f.kube.Do("POST", core+"secrets", "{metadata: {name: a}}").Want(201).Header.Get("Warning"); !strings.Contains(got, "the policy is inactive") {
		t.Errorf("got the warning %q, want one about the broken policy", got)
	}
	if status, err := f.Root.Status(t.Context(), &skeinv1.StatusRequest{}); err != nil || !strings.Contains(status.String(), "validatingadmissionpolicy/old is inactive") {
		t.Errorf("Status returned %v, %v; want a note about the policy", status, err)
	}
	if list, err := f.Root.ActivateBindings(t.Context(), &skeinv1.ActivateBindingsRequest{}); err != nil || len(list.GetInactive()) != 2 {
		t.Errorf("got the inactive objects %v, %v; want both policies", list, err)
	}
	activate := func(kind, name string) error {
		return apitest.ErrorOf(f.Root.ActivateBindings(t.Context(), &skeinv1.ActivateBindingsRequest{Bindings: []*skeinv1.ObjectRef{{Kind: kind, Name: name}}}))
	}
	wantError(t, activate("validatingadmissionpolicy", "broken"), "spec.validations[0].expression")
	wantError(t, activate("validatingadmissionpolicybinding", "old"), "needs no activation")
	if err := activate("validatingadmissionpolicy", "old"); err != nil {
		t.Fatal(err)
	}
	f.MustApply(oldText)
	f.kube.Do("POST", core+"configmaps", configMap("b")).Want(422, "not today")

	restored := apitest.Start(t)
	if _, err := restored.RestoreSnapshot(f.SaveSnapshot(), &skeinv1.RestoreSnapshotRequest{}); err != nil {
		t.Fatal(err)
	}
	restored.Kube("").Do("POST", core+"configmaps", configMap("b")).Want(422, "not today")
	restored.Kube("").Do("POST", core+"secrets", "{metadata: {name: b}}").Want(201)
}

func TestPolicyParameters(t *testing.T) {
	for name, tt := range map[string]struct{ kind, param, expression string }{
		"Secret": {"{apiVersion: v1, kind: Secret}", "{apiVersion: v1, kind: Secret, metadata: {name: p, namespace: shop}, stringData: {a: ok}}", "params.data.a == 'b2s='"},
		"custom": {"{apiVersion: example.test/v1, kind: Dial}", "{apiVersion: example.test/v1, kind: Dial, metadata: {name: p, namespace: shop}, level: 1}", "params.level == 1"},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t)
			f.MustApply(join(fmt.Sprintf(dialKind, "dial", "Dial"),
				policy("p", "configmaps", fmt.Sprintf(`paramKind: %s, validations: [{expression: "%s && namespaceObject.metadata.annotations.team == object.metadata.name"}]`, tt.kind, tt.expression)),
				binding("p", denies+", paramRef: {name: p, parameterNotFoundAction: Deny}")))
			const namespace, config = "{apiVersion: v1, kind: Namespace, metadata: {name: shop, annotations: {team: a}}}", "{apiVersion: v1, kind: ConfigMap, metadata: {name: %s, namespace: shop}}"
			_, err := f.Apply(join(namespace, fmt.Sprintf(config, "a")))
			wantError(t, err, "no params found")
			f.MustApply(join(namespace, fmt.Sprintf(config, "a"), tt.param)) // neither exists yet
			f.kube.Do("PATCH", "/api/v1/namespaces/shop/configmaps/a", `{"data": {"a": "b"}}`).Want(200)
			f.kube.Do("POST", "/api/v1/namespaces/shop/configmaps", fmt.Sprintf(config, "b")).Want(422, "failed expression")
		})
	}
}

func TestUnknownParameterKindFollowsFailurePolicy(t *testing.T) {
	f := newFixture(t)
	const spec = `paramKind: {apiVersion: example.test/v1, kind: Missing}, validations: [{expression: "true"}]`
	f.MustApply(join(policy("p", "configmaps", spec), binding("p", denies)))
	f.kube.Do("POST", core+"configmaps", configMap("a")).Want(422, "failed to find resource referenced by paramKind")
	f.MustApply(policy("p", "configmaps", "failurePolicy: Ignore, "+spec))
	f.kube.Do("POST", core+"configmaps", configMap("a")).Want(201)
}

func TestPoliciesAreAudited(t *testing.T) {
	f := newFixture(t)
	f.Backend.Cfg.Audit = audit.New(t.TempDir(), audit.DefaultFileSize)
	f.MustApply(join(
		policy("p", "configmaps, namespaces", refuseAll+`, auditAnnotations: [{key: name, valueExpression: "string(object.metadata.name)"}]`),
		binding("p", "validationActions: [Audit]")))
	f.MustApply(configMap("a"))
	f.kube.Do("POST", core+"configmaps", configMap("b")).Want(201)
	f.kube.Do("POST", "/api/v1/namespaces", "{metadata: {name: c}}").Want(201)
	log, err := f.Root.AuditLog(t.Context(), &skeinv1.AuditLogRequest{})
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"a", "b", "c"} {
		want := `"violation":"p/name=` + name + `; Validation failed for ValidatingAdmissionPolicy 'p' with binding 'p': not today"`
		if got := strings.Join(log.GetEntries(), "\n"); !strings.Contains(got, want) {
			t.Errorf("the audit log lacks %s:\n%s", want, got)
		}
	}
}

func TestPoliciesApplyToControllers(t *testing.T) {
	f := newFixture(t)
	f.MustApply(join(policy("p", "pods", `validations: [{expression: "object.metadata.name != 'bad'"}]`), binding("p", denies)))
	admitter := f.Backend.Webhooks
	for name, refused := range map[string]bool{"good": false, "bad": true} {
		pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name, CreationTimestamp: metav1.NewTime(time.Now())}}
		if !admitter.MatchesCreate(pod) || admitter.MutatesCreate(pod) {
			t.Errorf("the policy must match pod %s without counting as a mutation", name)
		}
		if _, err := admitter.AdmitCreate(t.Context(), &user.DefaultInfo{Name: "controller"}, pod); (err != nil) != refused {
			t.Errorf("pod %s: got the error %v, want a refusal: %t", name, err, refused)
		}
	}
}
