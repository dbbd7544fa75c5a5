package sites_test

import (
	"strings"
	"testing"

	"sigs.k8s.io/yaml"

	"github.com/skein-dev/skein/agent/network/sites"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/crd/builtin"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

func TestAuthServiceInOtherNamespaceNeedsGrant(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	protect := func(name, service string) string {
		return ing(name, name[:1]+".test/", "@auth-url: 'http://"+service+".b.svc.cluster.local/auth'")
	}
	if got := c.apply(protect("a/app", "missing")); strings.Contains(got, "does not exist") {
		t.Errorf("got the warning %q, want it not to reveal the Services of namespace b", got)
	}
	warning := c.apply(protect("a/app", "web"))
	c.wantRules("a.test", "a/app:/!")
	_, grant, _ := strings.Cut(warning, "echo '")
	grant, _, _ = strings.Cut(grant, "' | skein apply -f -")
	obj := &object.Custom{Definition: builtin.ReferenceGrants}
	if err := yaml.Unmarshal([]byte(grant), obj); err != nil {
		t.Fatal(err)
	}
	if issues := c.resolver().Assume(obj).Check(key("a/app")).Issues; len(issues) > 0 {
		t.Errorf("got %v when the grant from the hint is applied together with the Ingress, want no issues", issues)
	}
	obj.UID = "u"
	op, err := object.Put(obj, object.AnyVersion)
	if err == nil {
		_, err = c.Commit(t.Context(), &logv1.Txn{Ops: []*logv1.Op{op}})
	}
	if err != nil {
		t.Fatal(err)
	}
	c.wantRules("a.test", "a/app:/")

	c.apply(protect("c/app", "web"), service("b", "db", "{port: 80}"), protect("a/app", "db"), protect("b/app", "missing"))
	c.wantIssue("c/app", sites.Problem, sites.ReasonInvalidAuthService, "no ReferenceGrant")
	c.wantIssue("a/app", sites.Problem, sites.ReasonInvalidAuthService, "no ReferenceGrant")
	c.wantIssue("b/app", sites.Problem, sites.ReasonInvalidAuthService, "service missing does not exist")
}

func TestAuthHostThatLooksLikeServiceGetsWarning(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	c.apply(ing("c/login", "login.c/"))

	for url, want := range map[string]string{
		"http://web.b:80/auth?a=web.b": "use http://web.b.svc:80/auth?a=web.b\n",
		"http://Web.A/auth":            "use http://web/auth\n",
		"https://example.com/auth":     "",
		"https://sso.web.b/auth":       "",
		"https://login.c/auth":         "",
	} {
		got := c.apply(ing("a/app", "a.test/", "@auth-url: '"+url+"'"))
		if !strings.HasSuffix(got, want) || want == "" && got != "" {
			t.Errorf("%s: got the warning %q, want %q", url, got, want)
		}
		c.wantRules("a.test", "a/app:/") // a namespace cannot disable or replace an outside service
	}
}
