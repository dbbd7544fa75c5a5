package authz

import (
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/rbac"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

type fixture struct {
	*Authorizer
	t     *testing.T
	state *state.Store
}

func newFixture(t *testing.T, objects ...object.Object) *fixture {
	t.Parallel()
	f := &fixture{t: t, state: state.New()}
	f.Authorizer = New(func() *state.Store { return f.state })
	t.Cleanup(f.Close)
	f.put(objects...)
	return f
}

func (f *fixture) put(objects ...object.Object) {
	for _, obj := range objects {
		obj.SetUID("uid")
		op, err := object.Put(obj, object.AnyVersion)
		if err == nil {
			err = f.state.Apply(f.state.Index()+1, &logv1.Txn{Ops: []*logv1.Op{op}})
		}
		if err != nil {
			f.t.Fatal(err)
		}
	}
}

// binding returns an active RoleBinding for the ServiceAccount "ci" of its namespace.
func binding(namespace, kind, role string) *rbacv1.RoleBinding {
	b := &rbacv1.RoleBinding{
		ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: role},
		RoleRef:    rbacv1.RoleRef{Kind: kind, Name: role},
		Subjects:   []rbacv1.Subject{{Kind: rbacv1.ServiceAccountKind, Name: "ci"}},
	}
	rbac.SetActive(b, true)
	return b
}

// parse parses "VERB [GROUP:]RESOURCE [NAMESPACE [NAME]]" or "VERB /PATH". "-" is no namespace.
func parse(text string) Attributes {
	words := append(strings.Fields(text), "", "")
	if strings.HasPrefix(words[1], "/") {
		return Attributes{Verb: words[0], Path: words[1]}
	}
	group, resource, ok := strings.Cut(words[1], ":")
	if !ok {
		group, resource = "", group
	}
	return Action(words[0], group, resource).In(strings.TrimPrefix(words[2], "-"), words[3])
}

func (f *fixture) check(u User, allowed, denied string) {
	f.t.Helper()
	for want, list := range map[bool]string{true: allowed, false: denied} {
		for text := range strings.SplitSeq(list, ",") {
			if text != "" && f.Allowed(u, parse(text)) != want {
				f.t.Errorf("Allowed(%v, %s) = %t, want %t", u, text, !want, want)
			}
		}
	}
}

func TestTokenRoles(t *testing.T) {
	f := newFixture(t)
	for _, tt := range []struct{ role, namespace, allowed, denied string }{
		{"none", "", "get /api, get /openapi/v3", "get /metrics, get /apisx, list pods a, get /debug/pprof/"},
		{"metrics", "", "get /metrics/cluster, get nodes/metrics", "list pods, get nodes/proxy, post /metrics"},
		{"view", "", "list pods, get pods/log a, list nodes, list secrets/metadata", "get secrets a, get pods/exec a, get nodes/proxy, create pods a, list skein.dev:tokens"},
		{
			"edit", "", "get secrets a, create pods/exec a, create namespaces, patch apps:deployments/scale a, get configmaps skein-system",
			"patch nodes, create rbac.authorization.k8s.io:roles a, create endpoints a, update pods/status a, update skein.dev:podpolicies, get skein.dev:auditlog," +
				"get secrets skein-system, create pods skein-system, get pods/exec skein-system, delete namespaces - skein-system",
		},
		{"admin", "", "get secrets skein-system, get /debug/pprof/, use any:thing", ""},
		{"view", "a", "list pods a, get namespaces a a", "list pods b, list pods, get secrets a, list namespaces, list nodes a, get /metrics"},
		{"edit", "a", "list pods a, get secrets a, get pods/exec a", "get secrets b, patch namespaces a a, create rbac.authorization.k8s.io:roles a, create skein.dev:images a"},
		{"admin", "a", "list pods a, create rbac.authorization.k8s.io:rolebindings a", "create resourcequotas a, bind rbac.authorization.k8s.io:clusterroles a, get skein.dev:status"},
		{"admin", "skein-system", "list pods skein-system", "get secrets skein-system"},
		{"cluster-admin", "a", "", "list pods a"},
	} {
		f.check(User{Groups: []string{RoleGroup(tt.role, tt.namespace), GroupAuthenticated}}, tt.allowed, tt.denied)
	}
	f.check(User{}, "", "get /api, list pods")
}

func TestBindings(t *testing.T) {
	named := rule("get list", "", "configmaps")
	named.ResourceNames = []string{"one"}
	f := newFixture(t,
		&rbacv1.Role{ObjectMeta: metav1.ObjectMeta{Namespace: "a", Name: "r"}, Rules: []rbacv1.PolicyRule{named, rule("update", "apps", "*/scale")}},
		binding("a", KindRole, "r"), binding("b", KindRole, "r"), binding("c", KindClusterRole, "cluster-admin"),
	)
	f.check(AccountUser("a", "ci"), "get configmaps a one, update apps:deployments/scale a", "get configmaps a two, list configmaps a, update apps:deployments a, get configmaps b one")
	f.check(AccountUser("b", "ci"), "", "get configmaps b one, get configmaps a one")
	f.check(AccountUser("c", "ci"), "delete secrets c, patch namespaces c c", "get nodes c, update skein.dev:podpolicies c, get /metrics, list pods")
	f.check(User{Groups: []string{AccountUser("c", "ci").Name}}, "", "delete secrets c")
}

func TestInactiveBindingGrantsNothing(t *testing.T) {
	b := binding("a", KindClusterRole, "view")
	user := AccountUser("a", "ci")
	f := newFixture(t)
	for _, active := range []bool{false, true, false} {
		rbac.SetActive(b, active)
		f.put(b)
		allowed := f.Allowed(user, parse("list pods a"))
		bound := f.HasBinding("a", "ci")
		listed := len(InactiveBindings(f.state)) == 1
		if allowed != active || bound != active || listed == active {
			t.Errorf("active = %t: allowed = %t, bound = %t, listed as inactive = %t", active, allowed, bound, listed)
		}
	}
}

func TestAggregation(t *testing.T) {
	role := func(name string, labels, selects map[string]string, rules ...rbacv1.PolicyRule) *rbacv1.ClusterRole {
		out := &rbacv1.ClusterRole{ObjectMeta: metav1.ObjectMeta{Name: name, Labels: labels}, Rules: rules}
		if selects != nil {
			out.AggregationRule = &rbacv1.AggregationRule{ClusterRoleSelectors: []metav1.LabelSelector{{MatchLabels: selects}}}
		}
		return out
	}
	loop := map[string]string{"loop": "yes"}
	f := newFixture(t,
		role("widgets", map[string]string{aggregateTo + "view": "true"}, nil, rule("get", "x.test", "widgets")),
		role("broad", map[string]string{aggregateTo + "edit": "true"}, nil,
			rule("update", "x.test", "widgets"), rule("patch", "*", "nodes"), rule("create", "authentication.k8s.io", "tokenreviews")),
		role("one", loop, loop, rule("get", "", "secrets")), role("two", loop, loop), role("leaf", loop, nil, rule("get", "", "pods")),
		role("view", nil, nil, rule("*", "*", "*")), // stored under a built-in name by an earlier release
		binding("a", KindClusterRole, "one"),
	)
	f.check(User{Groups: []string{RoleGroup("admin", "a")}}, "get x.test:widgets a", "delete x.test:widgets a")
	f.check(User{Groups: []string{RoleGroup("view", "a")}}, "get x.test:widgets a", "get secrets a")
	f.check(AccountUser("a", "ci"), "get pods a", "get secrets a")
	f.check(User{Groups: []string{RoleGroup("view", "")}},
		"get x.test:widgets b, list gateway.networking.k8s.io:httproutes, list apiextensions.k8s.io:customresourcedefinitions", "update x.test:widgets b, get y.test:widgets b")
	f.check(User{Groups: []string{RoleGroup("edit", "")}}, "get x.test:widgets b, update x.test:widgets b, create gateway.networking.k8s.io:gateways b",
		"patch nodes, create authentication.k8s.io:tokenreviews, create gateway.networking.k8s.io:gatewayclasses, create apiextensions.k8s.io:customresourcedefinitions")
}

func TestMissing(t *testing.T) {
	f := newFixture(t)
	admin := User{Groups: []string{RoleGroup("admin", "a")}}
	holds := func(a Attributes) bool { return f.Allowed(admin, a) }
	for _, tt := range []struct {
		rule rbacv1.PolicyRule
		want []Attributes
	}{
		{rbacv1.PolicyRule{Verbs: []string{"get", "create"}, APIGroups: []string{"", "batch"}, Resources: []string{"pods", "pods/log", "jobs", "nodes"}}, nil},
		{rule("*", "", "pods"), []Attributes{parse("* pods a")}},
		{rule("get", "*", "pods"), []Attributes{parse("get *:pods a")}},
		{rule("get", "apps", "*"), []Attributes{parse("get apps:* a")}},
		{rule("get create", "", "endpoints"), []Attributes{parse("create endpoints a")}},
		{rule("patch", "", "namespaces"), []Attributes{parse("patch namespaces a")}},
		{rule("bind", rbacv1.GroupName, "clusterroles"), []Attributes{parse("bind rbac.authorization.k8s.io:clusterroles a")}},
		{rule("get", "later.test", "widgets"), []Attributes{parse("get later.test:widgets a")}},
	} {
		got, err := Missing([]rbacv1.PolicyRule{tt.rule}, "a", 10, holds)
		if diff := cmp.Diff(tt.want, got); err != nil || diff != "" {
			t.Errorf("Missing(%v): error %v, diff (-want +got):\n%s", tt.rule, err, diff)
		}
	}
	many := slices.Repeat([]string{"x"}, 100)
	if _, err := Missing([]rbacv1.PolicyRule{{Verbs: many, APIGroups: many, Resources: many}}, "a", 10, holds); err == nil {
		t.Error("Missing() accepted a million combinations")
	}
}
