package authz

import (
	"maps"
	"slices"
	"strings"
	"sync"

	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
)

const (
	readVerbs  = "get list watch"
	writeVerbs = "create delete deletecollection patch update"
	allVerbs   = readVerbs + " " + writeVerbs

	aggregateTo = "rbac.authorization.k8s.io/aggregate-to-"
)

// rule builds a rule from space-separated lists of verbs and resources.
func rule(verbs, group, resources string) rbacv1.PolicyRule {
	return rbacv1.PolicyRule{Verbs: strings.Fields(verbs), APIGroups: []string{group}, Resources: strings.Fields(resources)}
}

func pathRule(paths string) rbacv1.PolicyRule {
	return rbacv1.PolicyRule{Verbs: []string{"get"}, NonResourceURLs: strings.Fields(paths)}
}

// withStatus adds the status subresource of each resource to a list.
func withStatus(resources string) string {
	return resources + " " + strings.ReplaceAll(resources, " ", "/status ") + "/status"
}

const (
	workloadScales  = "deployments/scale replicasets/scale statefulsets/scale"
	extensionKinds  = "daemonsets deployments ingresses networkpolicies replicasets"
	extensionScales = "deployments/scale replicasets/scale"
	podSessions     = "pods/attach pods/exec pods/portforward"
	volumeData      = "persistentvolumeclaims/backups persistentvolumeclaims/data persistentvolumeclaims/snapshots"
	gatewayGroup    = "gateway.networking.k8s.io"
	gatewayKinds    = "gateways grpcroutes httproutes referencegrants"
	issuerPaths     = "/.well-known/openid-configuration /.well-known/openid-configuration/ /openid/v1/jwks /openid/v1/jwks/"
)

// kubernetesView, kubernetesEdit and kubernetesAdmin return what each of Kubernetes' user-facing
// roles adds to the previous one.
func kubernetesView() []rbacv1.PolicyRule {
	return []rbacv1.PolicyRule{
		rule(readVerbs, "", withStatus("namespaces persistentvolumeclaims pods replicationcontrollers resourcequotas services")),
		rule(readVerbs, "", "bindings configmaps endpoints events limitranges pods/log replicationcontrollers/scale serviceaccounts"),
		rule(readVerbs, "apps", withStatus("daemonsets deployments replicasets statefulsets")+" controllerrevisions "+workloadScales),
		rule(readVerbs, "autoscaling", withStatus("horizontalpodautoscalers")),
		rule(readVerbs, "batch", withStatus("cronjobs jobs")),
		rule(readVerbs, "discovery.k8s.io", "endpointslices"),
		rule(readVerbs, "events.k8s.io", "events"),
		rule(readVerbs, "extensions", withStatus(extensionKinds)+" "+extensionScales),
		rule(readVerbs, "networking.k8s.io", withStatus("ingresses")+" networkpolicies"),
		rule(readVerbs, "policy", withStatus("poddisruptionbudgets")),
	}
}

func kubernetesEdit() []rbacv1.PolicyRule {
	return []rbacv1.PolicyRule{
		rule(allVerbs, "", podSessions+" pods/proxy secrets services/proxy"),
		rule("impersonate", "", "serviceaccounts"),
		rule("create", "", "pods/eviction serviceaccounts/token"),
		rule(writeVerbs, "", "configmaps events persistentvolumeclaims pods replicationcontrollers replicationcontrollers/scale serviceaccounts services"),
		rule(writeVerbs, "apps", "daemonsets deployments replicasets statefulsets "+workloadScales),
		rule(writeVerbs, "autoscaling", "horizontalpodautoscalers"),
		rule(writeVerbs, "batch", "cronjobs jobs"),
		rule(allVerbs, "coordination.k8s.io", "leases"),
		rule(writeVerbs, "events.k8s.io", "events"),
		rule(writeVerbs, "extensions", extensionKinds+" "+extensionScales),
		rule(writeVerbs, "networking.k8s.io", "ingresses networkpolicies"),
		rule(writeVerbs, "policy", "poddisruptionbudgets"),
	}
}

func kubernetesAdmin() []rbacv1.PolicyRule {
	return []rbacv1.PolicyRule{
		rule("create", "authorization.k8s.io", "localsubjectaccessreviews"),
		rule(allVerbs, rbacv1.GroupName, "rolebindings roles"),
	}
}

// kindRules returns rules that allow verbs on the kinds that include accepts.
func kindRules(verbs string, include func(*object.Kind) bool) (rules []rbacv1.PolicyRule) {
	byGroup := map[string][]string{}
	for _, kind := range object.Kinds() {
		if !include(&kind) {
			continue
		}
		group := groupOf(&kind)
		byGroup[group] = append(byGroup[group], kind.Plural)
		if kind.Scale != nil {
			byGroup[group] = append(byGroup[group], kind.Plural+"/scale")
		}
		if kind.Status != nil && verbs == readVerbs {
			byGroup[group] = append(byGroup[group], kind.Plural+"/status")
		}
	}
	for _, group := range slices.Sorted(maps.Keys(byGroup)) {
		rules = append(rules, rule(verbs, group, strings.Join(slices.Sorted(slices.Values(byGroup[group])), " ")))
	}
	return rules
}

// tokenRoles returns the rules of the cluster-wide token roles. Each includes the previous one.
func tokenRoles() (metrics, view, edit []rbacv1.PolicyRule) {
	metrics = []rbacv1.PolicyRule{pathRule("/metrics /metrics/* " + issuerPaths), rule("get", "", "nodes/metrics")}
	view = slices.Concat(metrics, kindRules(readVerbs, func(k *object.Kind) bool { return k.Name != object.KindSecret }), []rbacv1.PolicyRule{
		rule(readVerbs, "", "persistentvolumeclaims/backups pods/log secrets/metadata"),
		rule(readVerbs, "events.k8s.io", "events"),
		rule(readVerbs, "extensions", withStatus(extensionKinds)+" "+extensionScales),
		rule(readVerbs, gatewayGroup, withStatus("gatewayclasses")),
		rule(readVerbs, "metrics.k8s.io", "nodes pods"),
		rule("get", APIGroup, ResourceStatus+" routers/log"),
		rule("list", APIGroup, ResourceNamespaceImages),
	})
	edit = slices.Concat(view, kindRules(writeVerbs, func(k *object.Kind) bool { return k.Writer != object.RoleAdmin }), []rbacv1.PolicyRule{
		rule(readVerbs, "", "secrets"),
		rule(allVerbs, "", podSessions+" "+volumeData),
		rule("create", "", "pods/eviction"),
		rule("delete", "", "persistentvolumes/provisioned"),
		rule(writeVerbs, "events.k8s.io", "events"),
		rule(writeVerbs, "extensions", extensionKinds+" "+extensionScales),
		rule("get", APIGroup, "images/config"),
		rule("create delete", APIGroup, ResourceNamespaceImages),
	})
	return metrics, view, edit
}

func builtinMeta(namespace, name string) metav1.ObjectMeta {
	return metav1.ObjectMeta{Namespace: namespace, Name: name, Labels: map[string]string{"kubernetes.io/bootstrapping": "rbac-defaults"}}
}

// builtinClusterRoles holds the built-in ClusterRoles by name. They must not be modified.
var builtinClusterRoles = sync.OnceValue(func() map[string]*rbacv1.ClusterRole {
	out := map[string]*rbacv1.ClusterRole{}
	add := func(name, partOf string, rules ...rbacv1.PolicyRule) {
		out[name] = &rbacv1.ClusterRole{ObjectMeta: builtinMeta("", name), Rules: rules}
		if partOf != "" {
			out[name].Labels[aggregateTo+partOf] = "true"
		}
	}
	everything := []rbacv1.PolicyRule{rule("*", "*", "*"), {Verbs: []string{"*"}, NonResourceURLs: []string{"*"}}}
	metrics, view, edit := tokenRoles()
	add("skein:metrics", "", metrics...)
	add("skein:view", "", view...)
	add("skein:edit", "", edit...)
	add("skein:admin", "", everything...)
	add("cluster-admin", "", everything...)

	for name, partOf := range map[string]string{"view": "edit", "edit": "admin", "admin": ""} {
		add(name, partOf)
		out[name].AggregationRule = &rbacv1.AggregationRule{
			ClusterRoleSelectors: []metav1.LabelSelector{{MatchLabels: map[string]string{aggregateTo + name: "true"}}},
		}
	}
	add("system:aggregate-to-view", "view", kubernetesView()...)
	add("system:aggregate-to-edit", "edit", kubernetesEdit()...)
	add("system:aggregate-to-admin", "admin", kubernetesAdmin()...)
	add("skein:aggregate-to-view", "view",
		rule(readVerbs, "", "persistentvolumeclaims/backups"), rule(readVerbs, "metrics.k8s.io", "nodes pods"), rule(readVerbs, APIGroup, "projectnetworks projectplacements revisions"),
		rule(readVerbs, gatewayGroup, withStatus(gatewayKinds)), rule("list", APIGroup, ResourceNamespaceImages))
	add("skein:aggregate-to-edit", "edit", rule(allVerbs, "", volumeData), rule(readVerbs, "", "secrets/metadata"), rule(writeVerbs, gatewayGroup, gatewayKinds),
		rule("create delete", APIGroup, ResourceNamespaceImages), rule(writeVerbs, APIGroup, "projectnetworks"))

	add("system:auth-delegator", "", rule("create", "authentication.k8s.io", "tokenreviews"), rule("create", "authorization.k8s.io", "subjectaccessreviews"))
	add("system:basic-user", "",
		rule("create", "authorization.k8s.io", "selfsubjectaccessreviews selfsubjectrulesreviews"), rule("create", "authentication.k8s.io", "selfsubjectreviews"))
	add("system:discovery", "", pathRule("/api /api/* /apis /apis/* /healthz /livez /openapi /openapi/* /readyz /version /version/"))
	add("system:monitoring", "", pathRule("/healthz /healthz/* /livez /livez/* /metrics /readyz /readyz/*"), rule("get", "", "nodes/metrics"))
	add("system:public-info-viewer", "", pathRule("/healthz /livez /readyz /version /version/"))
	add("system:service-account-issuer-discovery", "", pathRule(issuerPaths))
	return out
})

// builtinBindings maps a group to the ClusterRoles that it is always bound to. Each binding has the
// name of its role.
var builtinBindings = map[string][]string{
	"skein:metrics":      {"skein:metrics"},
	"skein:view":         {"skein:view"},
	"skein:edit":         {"skein:edit"},
	"skein:admin":        {"skein:admin"},
	GroupMasters:         {"cluster-admin"},
	GroupAuthenticated:   {"system:basic-user", "system:discovery", "system:public-info-viewer"},
	GroupServiceAccounts: {"system:service-account-issuer-discovery"},
	"system:monitoring":  {"system:monitoring"},
}

// authenticationReader is the only built-in Role.
var authenticationReader = state.Key{Kind: KindRole, Namespace: "kube-system", Name: "extension-apiserver-authentication-reader"}

func authenticationReaderRules() []rbacv1.PolicyRule {
	r := rule(readVerbs, "", "configmaps")
	r.ResourceNames = []string{"extension-apiserver-authentication"}
	return []rbacv1.PolicyRule{r}
}

// IsBuiltin reports whether key names a built-in role or binding. These objects are not stored. The
// authorizer ignores a row that an earlier release stored under such a key.
func IsBuiltin(key state.Key) bool {
	switch key.Kind {
	case KindClusterRole:
		return builtinClusterRoles()[key.Name] != nil
	case KindClusterRoleBinding:
		for _, roles := range builtinBindings {
			if slices.Contains(roles, key.Name) {
				return true
			}
		}
	}
	return key == authenticationReader
}

// builtin returns the built-in roles and bindings, with the current rules of aggregated roles. The
// caller may modify them.
func (z *Authorizer) builtin() []object.Object {
	p := z.current()
	out := []object.Object{&rbacv1.Role{ObjectMeta: builtinMeta(authenticationReader.Namespace, authenticationReader.Name), Rules: authenticationReaderRules()}}
	for _, name := range slices.Sorted(maps.Keys(builtinClusterRoles())) {
		role := *builtinClusterRoles()[name]
		role.Rules = p.rules[state.Key{Kind: KindClusterRole, Name: name}]
		out = append(out, role.DeepCopy())
	}
	for _, group := range slices.Sorted(maps.Keys(builtinBindings)) {
		for _, role := range builtinBindings[group] {
			out = append(out, &rbacv1.ClusterRoleBinding{
				ObjectMeta: builtinMeta("", role),
				RoleRef:    rbacv1.RoleRef{APIGroup: rbacv1.GroupName, Kind: KindClusterRole, Name: role},
				Subjects:   []rbacv1.Subject{{APIGroup: rbacv1.GroupName, Kind: rbacv1.GroupKind, Name: group}},
			})
		}
	}
	return out
}
