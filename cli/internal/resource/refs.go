package resource

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Kind is the CLI's description of a kind, used for completion and for prefixing rows. The server
// decides which kinds exist.
type Kind struct {
	Name          string // as in a manifest
	Names         []string
	ClusterScoped bool // not namespaced
	Scalable      bool // has a replica count
	KeepsPods     bool // does not replace Pods when its template changes

	Group        string // set only for custom kinds
	replicasPath string // see [Kind.ReplicasPath]
}

var Kinds = []Kind{
	{Name: "Pod", Names: []string{"pod", "pods", "po"}},
	{Name: "Deployment", Names: []string{"deployment", "deployments", "deploy"}, Scalable: true},
	{Name: "StatefulSet", Names: []string{"statefulset", "statefulsets", "sts"}, Scalable: true},
	{Name: "DaemonSet", Names: []string{"daemonset", "daemonsets", "ds"}},
	{Name: "ReplicaSet", Names: []string{"replicaset", "replicasets", "rs"}, Scalable: true, KeepsPods: true},
	{Name: "ReplicationController", Names: []string{"replicationcontroller", "replicationcontrollers", "rc"}, Scalable: true, KeepsPods: true},
	{Name: "Job", Names: []string{"job", "jobs"}, KeepsPods: true},
	{Name: "CronJob", Names: []string{"cronjob", "cronjobs", "cj"}, KeepsPods: true},
	{Name: "Revision", Names: []string{"revision", "revisions", "rev"}},
	{Name: "Service", Names: []string{"service", "services", "svc"}},
	{Name: "Endpoints", Names: []string{"endpoints", "ep"}},
	{Name: "EndpointSlice", Names: []string{"endpointslice", "endpointslices"}},
	{Name: "NetworkPolicy", Names: []string{"networkpolicy", "networkpolicies", "netpol"}},
	{Name: "Ingress", Names: []string{"ingress", "ingresses", "ing"}},
	{Name: "IngressClass", Names: []string{"ingressclass", "ingressclasses"}, ClusterScoped: true},
	{Name: "Router", Names: []string{"router", "routers"}, ClusterScoped: true},
	{Name: "TLSCertificate", Names: []string{"tlscertificate", "tlscertificates", "cert"}, ClusterScoped: true},
	{Name: "ResourceQuota", Names: []string{"resourcequota", "resourcequotas", "quota"}},
	{Name: "AddressPool", Names: []string{"addresspool", "addresspools", "pool"}},
	{Name: "ProjectPlacement", Names: []string{"projectplacement", "projectplacements"}},
	{Name: "ProjectNetwork", Names: []string{"projectnetwork", "projectnetworks"}},
	{Name: "DockerNetwork", Names: []string{"dockernetwork", "dockernetworks"}, ClusterScoped: true},
	{Name: "LimitRange", Names: []string{"limitrange", "limitranges", "limits"}},
	{Name: "PodDisruptionBudget", Names: []string{"poddisruptionbudget", "poddisruptionbudgets", "pdb"}},
	{Name: "HorizontalPodAutoscaler", Names: []string{"horizontalpodautoscaler", "horizontalpodautoscalers", "hpa"}},
	{Name: "ConfigMap", Names: []string{"configmap", "configmaps", "cm"}},
	{Name: "Secret", Names: []string{"secret", "secrets"}},
	{Name: "PersistentVolumeClaim", Names: []string{"persistentvolumeclaim", "persistentvolumeclaims", "pvc"}},
	{Name: "PersistentVolume", Names: []string{"persistentvolume", "persistentvolumes", "pv"}, ClusterScoped: true},
	{Name: "StorageClass", Names: []string{"storageclass", "storageclasses", "sc"}, ClusterScoped: true},
	{Name: "PriorityClass", Names: []string{"priorityclass", "priorityclasses", "pc"}, ClusterScoped: true},
	{Name: "RuntimeClass", Names: []string{"runtimeclass", "runtimeclasses"}, ClusterScoped: true},
	{Name: "PodTemplate", Names: []string{"podtemplate", "podtemplates"}},
	{Name: "ControllerRevision", Names: []string{"controllerrevision", "controllerrevisions"}},
	{Name: "ServiceAccount", Names: []string{"serviceaccount", "serviceaccounts", "sa"}},
	{Name: "Lease", Names: []string{"lease", "leases"}},
	{Name: "MutatingWebhookConfiguration", Names: []string{"mutatingwebhookconfiguration", "mutatingwebhookconfigurations"}, ClusterScoped: true},
	{Name: "ValidatingWebhookConfiguration", Names: []string{"validatingwebhookconfiguration", "validatingwebhookconfigurations"}, ClusterScoped: true},
	{Name: "ValidatingAdmissionPolicy", Names: []string{"validatingadmissionpolicy", "validatingadmissionpolicies"}, ClusterScoped: true},
	{Name: "ValidatingAdmissionPolicyBinding", Names: []string{"validatingadmissionpolicybinding", "validatingadmissionpolicybindings"}, ClusterScoped: true},
	{Name: "APIService", Names: []string{"apiservice", "apiservices"}, ClusterScoped: true},
	{Name: "Role", Names: []string{"role", "roles"}},
	{Name: "ClusterRole", Names: []string{"clusterrole", "clusterroles"}, ClusterScoped: true},
	{Name: "RoleBinding", Names: []string{"rolebinding", "rolebindings"}},
	{Name: "ClusterRoleBinding", Names: []string{"clusterrolebinding", "clusterrolebindings"}, ClusterScoped: true},
	{Name: "CustomResourceDefinition", Names: []string{"customresourcedefinition", "customresourcedefinitions", "crd", "crds"}, ClusterScoped: true},
	{Name: "Node", Names: []string{"node", "nodes", "no"}, ClusterScoped: true},
	{Name: "Namespace", Names: []string{"namespace", "namespaces", "ns"}, ClusterScoped: true},
	{Name: "Event", Names: []string{"event", "events", "ev"}},
	{Name: "Image", Names: []string{"image", "images", "img"}, ClusterScoped: true},
}

// LookupKind returns the kind with the given name or alias. An unknown kind is returned as typed.
func LookupKind(word string) Kind {
	lower := strings.ToLower(word)
	for _, k := range Kinds {
		for _, w := range k.Names {
			if w == lower {
				return k
			}
		}
	}
	return Kind{Name: word, Names: []string{lower}}
}

// allKinds lists the kinds that "all" expands to, as in Kubernetes: workloads, Services and
// autoscalers.
var allKinds = []string{"pods", "services", "deployments", "statefulsets", "daemonsets", "replicasets", "replicationcontrollers", "jobs", "cronjobs", "revisions", "horizontalpodautoscalers"}

// splitKinds splits a list of kinds such as "po,svc".
func splitKinds(arg string) ([]string, error) {
	var words []string
	for word := range strings.SplitSeq(arg, ",") {
		switch {
		case word == "":
			return nil, clierr.Usage("", "%q: expected KIND,KIND", arg)
		case strings.EqualFold(word, "all"):
			words = append(words, allKinds...)
		default:
			words = append(words, word)
		}
	}
	return words, nil
}

// ParseRefs parses "KIND NAME…" or "KIND/NAME…". In the first form, KIND may be a comma-separated
// list. If no names are given, it returns references without a name, each of which stands for all
// objects of a kind. The name of an image is its reference, so it may contain slashes.
func ParseRefs(args []string, namespace string) ([]*skeinv1.ObjectRef, error) {
	if len(args) == 0 {
		return nil, nil
	}
	var refs []*skeinv1.ObjectRef
	if !strings.Contains(args[0], "/") {
		words, err := splitKinds(args[0])
		if err != nil {
			return nil, err
		}
		for _, word := range words {
			if len(args) == 1 {
				refs = append(refs, &skeinv1.ObjectRef{Kind: word, Namespace: namespace})
			}
			for _, name := range args[1:] {
				if strings.Contains(name, "/") && LookupKind(word).Name != "Image" {
					return nil, clierr.Usage("", "%q: give the kind either once (%s NAME NAME) or before each name (%s/NAME)", name, word, word)
				}
				refs = append(refs, &skeinv1.ObjectRef{Kind: word, Namespace: namespace, Name: name})
			}
		}
		return refs, nil
	}
	for _, arg := range args {
		kind, name, ok := strings.Cut(arg, "/")
		if !ok || kind == "" || name == "" || strings.Contains(name, "/") && LookupKind(kind).Name != "Image" {
			return nil, clierr.Usage("", "%q: expected KIND/NAME", arg)
		}
		refs = append(refs, &skeinv1.ObjectRef{Kind: kind, Namespace: namespace, Name: name})
	}
	return refs, nil
}

// PodRef resolves a name to a Pod or, failing that, to a workload with that name, such as one
// created by "skein run" or for a Compose service.
func PodRef(ctx context.Context, cluster *client.Cluster, namespace, arg string) *skeinv1.ObjectRef {
	if kind, name, ok := strings.Cut(arg, "/"); ok {
		return &skeinv1.ObjectRef{Kind: kind, Namespace: namespace, Name: name}
	}
	pod := &skeinv1.ObjectRef{Kind: "pod", Namespace: namespace, Name: arg}
	if !IsMissing(ctx, cluster, pod) {
		return pod
	}
	name := compose.Namespace(arg) // service names are normalized like project names
	for _, kind := range []string{"deployment", "job", "statefulset", "daemonset", "cronjob"} {
		if other := (&skeinv1.ObjectRef{Kind: kind, Namespace: namespace, Name: name}); Exists(ctx, cluster, other) {
			return other
		}
	}
	// The name of a one-shot service's Job has a version suffix, so look it up by label.
	resp, err := cluster.Get(ctx, &skeinv1.GetRequest{Kind: "jobs", Namespace: namespace, LabelSelector: compose.Component + "=" + compose.Once + ",app=" + name})
	if err == nil && len(resp.GetTable().GetRows()) == 1 {
		_, job, _ := strings.Cut(resp.GetTable().GetRows()[0].GetKey(), "/")
		return &skeinv1.ObjectRef{Kind: "job", Namespace: namespace, Name: job}
	}
	return pod // the request will report that it does not exist
}

// PodSelector returns the label selector of a workload or Service, or "" if it has none.
func PodSelector(object map[string]any) string {
	labels, ok := output.Field(object, "spec", "selector", "matchLabels").(map[string]any)
	if !ok {
		labels, _ = output.Field(object, "spec", "selector").(map[string]any)
	}
	var selector []string
	for key, value := range labels {
		if text, ok := value.(string); ok {
			selector = append(selector, key+"="+text)
		}
	}
	slices.Sort(selector)
	return strings.Join(selector, ",")
}

func Exists(ctx context.Context, cluster *client.Cluster, ref *skeinv1.ObjectRef) bool {
	return Lookup(ctx, cluster, ref) == nil
}

// IsMissing reports whether the object definitely does not exist. It returns false on other errors.
func IsMissing(ctx context.Context, cluster *client.Cluster, ref *skeinv1.ObjectRef) bool {
	var connectErr *connect.Error
	return errors.As(Lookup(ctx, cluster, ref), &connectErr) && connectErr.Code() == connect.CodeNotFound
}

func Lookup(ctx context.Context, cluster *client.Cluster, ref *skeinv1.ObjectRef) error {
	_, err := cluster.Get(ctx, &skeinv1.GetRequest{
		Kind: ref.GetKind(), Namespace: ref.GetNamespace(), Name: ref.GetName(), Format: skeinv1.Format_FORMAT_NAME,
	})
	return err
}

// FormatRef formats a reference as "deployment/web".
func FormatRef(ref *skeinv1.ObjectRef) string {
	return strings.ToLower(ref.GetKind()) + "/" + ref.GetName()
}

type ReplicaCount struct {
	Name     string
	Replicas int
}

// ParseReplicaCounts parses NAME=N arguments. It returns nil if any argument has another form.
func ParseReplicaCounts(args []string) []ReplicaCount {
	var all []ReplicaCount
	for _, arg := range args {
		name, number, _ := strings.Cut(arg, "=")
		replicas, err := strconv.Atoi(number)
		if err != nil || name == "" {
			return nil
		}
		all = append(all, ReplicaCount{name, replicas})
	}
	return all
}

func DisplayName(ref *skeinv1.ObjectRef) string {
	out := textutil.Sanitize(ref.GetKind()) + "/" + textutil.Sanitize(ref.GetName())
	if ns := ref.GetNamespace(); ns != "" && ns != "default" {
		out += " in " + textutil.Sanitize(ns)
	}
	return out
}

func ClaimName(v *skeinv1.VolumeInfo) string {
	if v.GetClaim() == "" {
		return "(" + v.GetVolume() + ")"
	}
	return v.GetNamespace() + "/" + v.GetClaim()
}
