package sites_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/network/sites"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/network/route"
)

func TestBrokenRulesAreIndependent(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	c.apply(ing("a/good", "x.test/"))
	c.apply(ing("a/bad", "@use-regex: 'true'", "x.test/re(", "x.test/gone missing:80", "x.test/port web:81", "x.test/ok"))
	c.apply(ing("a/auth", "x.test/admin", "@auth-type: basic", "@auth-secret: users"))
	c.wantRules("x.test", "a/good:/", "a/bad:/gone!", "a/bad:/port!", "a/bad:/ok", "a/auth:/admin!", "a/bad:/re!")
	c.wantIssue("a/bad", sites.Problem, sites.ReasonInvalidPath, "missing closing )")
	c.wantIssue("a/bad", sites.Problem, sites.ReasonInvalidBackend, "service missing does not exist")
	c.wantIssue("a/bad", sites.Problem, sites.ReasonInvalidBackend, "no TCP port 81; available ports: 80 (http)")
	c.wantIssue("a/auth", sites.Problem, sites.ReasonInvalidAuthSecret, "secret users")
	if issues := c.resolver().Check(key("a/good")).Issues; len(issues) > 0 {
		t.Errorf("issues of the unrelated Ingress = %v, want none", issues)
	}
}

func TestInvalidExpressionKeepsRestriction(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	c.apply(ing("a/open", "x.test/"), ing("a/typo", "x.test/a(", "@use-regex: 'true'"))
	c.apply(ing("a/closed", "x.test/adm(in|x)(?!y)", "@use-regex: 'true'", "@allowlist-source-range: 10.0.0.0/8"))
	rules := c.site("x.test").Rules
	for path, want := range map[string]string{"/admin": "closed", "/ADMIN/x": "closed", "/a": "typo", "/about": "open"} {
		if got := rules[route.NewMatcher(rules).Match(path)].Ingress; got != want {
			t.Errorf("%s goes to ingress %s, want %s", path, got, want)
		}
	}
}

func TestUnusablePasswordsAreReported(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	c.apply(ing("a/i", "x.test/", "@auth-type: basic", "@auth-secret: users"))
	setFile := func(file string) {
		c.apply(fmt.Sprintf("{apiVersion: v1, kind: Secret, metadata: {name: users, namespace: a}, stringData: {auth: %q}}", file))
	}
	for file, want := range map[string]string{"": "no htpasswd file", "secret": "no users", "alice:secret": "htpasswd -B"} {
		setFile(file)
		c.wantIssue("a/i", sites.Problem, sites.ReasonInvalidAuthSecret, want)
	}
	setFile("alice:secret\nbob:{PLAIN}secret\n")
	c.wantRules("x.test", "a/i:/")
}

func TestOlderRuleWins(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	c.apply(ing("a/z", "x.test/v1"))
	c.apply(ing("a/a", "x.test/v1/", "x.test/v2"))
	c.apply(ing("a/z", "x.test/v1", "x.test/v3"))
	c.wantRules("x.test", "a/z:/v1", "a/z:/v3", "a/a:/v2")
	c.wantIssue("a/a", sites.Problem, sites.ReasonPathConflict, "a/z")
	c.wantIssue("a/z", sites.Info, sites.ReasonPathConflict, "a/a")
}

func TestWarningsIncludeAppliedObjects(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	warnings := c.apply(ing("a/i", "x.test/ rpc:9000", "@auth-type: basic", "@auth-secret: users"),
		service("a", "rpc", "{port: 9000}"),
		"{apiVersion: v1, kind: Secret, metadata: {name: users, namespace: a}, stringData: {auth: 'a:{PLAIN}b'}}")
	if rule := c.site("x.test").Rules[0]; warnings != "" || rule.Problem != "" {
		t.Errorf("got rule %+v and warnings %q, want a usable rule and no warnings", rule, warnings)
	}
}

func TestAliasesAndRedirects(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	c.apply(ing("b/taken", "taken.test/"))
	c.apply(ing("a/site", "x.test/", "@server-alias: 'y.test,own.test,taken.test'", "@from-to-www-redirect: 'true'", "@skein.dev/tls: auto"))
	c.apply(ing("a/admin", "x.test/admin", "own.test/own"))
	c.wantRules("y.test", "a/site:/", "a/admin:/admin")
	c.wantRules("own.test", "a/admin:/own")
	c.wantRules("taken.test", "b/taken:/")
	www := c.site("www.x.test")
	if got := *www.Rules[0].Options.Redirect; got != (route.Redirect{URL: "https://x.test", Code: 308, KeepURI: true}) || www.Issuer == "" {
		t.Errorf("got redirect %+v and issuer %q, want a 308 to https://x.test and an issuer", got, www.Issuer)
	}
	c.apply(ing("c/thief", "x.test/", "@server-alias: copy.test"))
	c.wantRules("copy.test")
}

func TestSiteSizeIsBounded(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	c.apply(ing("a/first", "x.test/"))
	parts := []string{"@allowlist-source-range: '" + strings.Repeat("192.168.100.0/24,", 1000) + "'"}
	for i := range 100 {
		parts = append(parts, fmt.Sprint("x.test/", i))
	}
	c.apply(ing("a/large", parts...))
	spec := c.site("x.test")
	body, _ := json.Marshal(spec)
	if len(body) > 768<<10 || len(spec.Rules) != 101 || spec.Rules[0].Problem != "" || spec.Rules[100].Problem == "" {
		t.Errorf("got %d bytes and %d rules, want 101 rules in at most 768 KiB, the first usable and the last unusable", len(body), len(spec.Rules))
	}
	c.wantIssue("a/large", sites.Problem, sites.ReasonTooManyRules, "512 KiB")
}

func class(name, controller string, isDefault bool) string {
	return fmt.Sprintf("{apiVersion: networking.k8s.io/v1, kind: IngressClass, spec: {controller: %s}, "+
		"metadata: {name: %s, annotations: {ingressclass.kubernetes.io/is-default-class: '%v'}}}", controller, name, isDefault)
}

func TestClasses(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	c.apply(ing("a/nginx", "x.test/", "@kubernetes.io/ingress.class: nginx"), ing("a/plain", "x.test/plain"))
	if warnings := c.apply(ing("a/own", "x.test/own", "+ingressClassName: own")); !strings.Contains(warnings, ingress.Controller) {
		t.Errorf("unknown class: got warnings %q, want them to name the router's controller", warnings)
	}
	c.wantRules("x.test", "a/nginx:/", "a/plain:/plain")
	if warnings := c.apply(class("nginx", "k8s.io/ingress-nginx", true), class("own", ingress.Controller, false)); !strings.Contains(warnings, "a/nginx") {
		t.Errorf("class of another controller: got warnings %q, want them to name a/nginx", warnings)
	}
	for range 2 { // the second apply must keep the default
		c.apply(ing("a/new", "x.test/new"))
		c.wantRules("x.test", "a/plain:/plain", "a/own:/own")
		c.wantIssue("a/new", sites.Note, sites.ReasonOtherController, "k8s.io/ingress-nginx")
	}
	c.apply(ing("a/named", "y.test/", "+ingressClassName: nginx"))
	c.apply(ing("a/named", "y.test/"))
	c.wantRules("y.test", "a/named:/")
}

func TestUnsupportedRestrictionFailsClosed(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	text := ing("a/guarded", "x.test/admin", "@auth-tls-secret: a/ca", "+ingressClassName: nginx")
	if _, err := c.try(text); err == nil || !strings.Contains(err.Error(), "t.yaml:1") || !strings.Contains(err.Error(), "auth-tls-secret") {
		t.Errorf("apply = %v, want an error that names the line and auth-tls-secret", err)
	}
	c.apply(ing("a/open", "x.test/"), class("nginx", "k8s.io/ingress-nginx", false), text)
	c.delete(state.Key{Kind: object.KindIngressClass, Name: "nginx"})
	c.wantRules("x.test", "a/open:/", "a/guarded:/admin!")
	c.wantIssue("a/guarded", sites.Problem, sites.ReasonInvalidAnnotation, "auth-tls-secret")

	c.delete(key("a/guarded"))
	lenient, _, _, err := manifest.ParseSupported(t.Context(), "t.yaml", []byte(text), "", nil)
	if err == nil {
		_, err = c.api.Apply(t.Context(), store.Writer{Can: store.Unrestricted}, lenient, store.ApplyOptions{})
	}
	if err != nil {
		t.Fatal(err)
	}
	c.wantRules("x.test", "a/open:/", "a/guarded:/admin!")
}

func TestSkipUnavailable(t *testing.T) {
	t.Parallel()
	list, err := manifest.Parse("t.yaml", []byte(ing("a/i", "/")+"\n---\n"+class("a", "a.test/b", false)+"\n---\n"+service("a", "s", "{port: 80}")), "")
	if err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		denied error
		kept   int
	}{{nil, 3}, {errors.New("not an administrator"), 2}} {
		api := store.New(store.Config{Log: newCluster(t)})
		if kept, skipped := api.SkipUnavailable(store.Writer{Can: func(authz.Attributes) error { return tt.denied }}, list); len(kept) != tt.kept || len(skipped) != 3-tt.kept {
			t.Errorf("%+v: SkipUnavailable kept %d objects and skipped %q", tt, len(kept), skipped)
		}
	}
}

func TestIgnoredAnnotationIsNamed(t *testing.T) {
	t.Parallel()
	warnings := newCluster(t).apply(ing("a/i", "x.test/", "@proxy-next-upstream-timeout: '5'"))
	if want := "annotation " + ingress.NginxPrefix + "proxy-next-upstream-timeout: is not supported"; !strings.Contains(warnings, want) {
		t.Errorf("got %q, want %q", warnings, want)
	}
}

func TestRestrictionCoversStringPrefix(t *testing.T) {
	t.Parallel()
	specific := func(text string) string { return strings.ReplaceAll(text, "Prefix", "ImplementationSpecific") }
	for _, restriction := range []string{"@allowlist-source-range: 10.0.0.0/8", "@denylist-source-range: 10.0.0.0/8", "@auth-type: basic, " + ingress.NginxPrefix + "auth-secret: absent"} {
		c := newCluster(t)
		c.apply(ing("a/root", "x.test/"), specific(ing("a/open", "x.test/pub", "x.test/login-help")),
			specific(ing("a/closed", "x.test/login", "x.test/dir/", restriction)), ing("a/segments", "x.test/ops", restriction))
		rules := c.site("x.test").Rules
		for path, want := range map[string]string{
			"/login": "closed", "/login.php": "closed", "/login.php/x": "closed", "//login2": "closed", "/logi": "root",
			"/login-help": "open", "/login-helper": "closed", "/dir/x": "closed", "/directory": "root",
			"/pub/x": "open", "/publish": "root", "/ops/x": "segments", "/ops.php": "root",
		} {
			if got := rules[route.NewMatcher(rules).Match(path)].Ingress; got != want {
				t.Errorf("%s: %s goes to ingress %s, want %s", restriction, path, got, want)
			}
		}
	}
}

func TestCaseSensitiveRestrictionIsReported(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	closed := ing("a/closed", "x.test/admin", "@allowlist-source-range: 10.0.0.0/8")
	if warnings := c.apply(ing("a/root", "x.test/"), closed); warnings != "" {
		t.Errorf("without an expression: got warnings %q, want none", warnings)
	}
	if warnings := c.apply(ing("a/api", "x.test/v[12]", "@use-regex: 'true'"), closed); !strings.Contains(warnings, "x.test/admin is case-sensitive") {
		t.Errorf("with an expression: got warnings %q, want one about /admin", warnings)
	}
}
