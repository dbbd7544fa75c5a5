package resource

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"

	"connectrpc.com/connect/v2"
	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Kind is what the command line knows of a kind: its words, for completion and
// to name rows of several kinds. Which kinds there are is for the server to say.
type Kind struct {
	Name          string // as in a manifest
	Names         []string
	ClusterScoped bool // in no namespace
	Scalable      bool // has a number of replicas
	KeepsPods     bool // replaces none when its template changes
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
	{Name: "ResourceQuota", Names: []string{"resourcequota", "resourcequotas", "quota"}},
	{Name: "AddressPool", Names: []string{"addresspool", "addresspools", "pool"}},
	{Name: "LimitRange", Names: []string{"limitrange", "limitranges", "limits"}},
	{Name: "PodDisruptionBudget", Names: []string{"poddisruptionbudget", "poddisruptionbudgets", "pdb"}},
	{Name: "HorizontalPodAutoscaler", Names: []string{"horizontalpodautoscaler", "horizontalpodautoscalers", "hpa"}},
	{Name: "ConfigMap", Names: []string{"configmap", "configmaps", "cm"}},
	{Name: "Secret", Names: []string{"secret", "secrets"}},
	{Name: "PersistentVolumeClaim", Names: []string{"persistentvolumeclaim", "persistentvolumeclaims", "pvc"}},
	{Name: "PersistentVolume", Names: []string{"persistentvolume", "persistentvolumes", "pv"}, ClusterScoped: true},
	{Name: "StorageClass", Names: []string{"storageclass", "storageclasses", "sc"}, ClusterScoped: true},
	{Name: "PriorityClass", Names: []string{"priorityclass", "priorityclasses", "pc"}, ClusterScoped: true},
	{Name: "ServiceAccount", Names: []string{"serviceaccount", "serviceaccounts", "sa"}},
	{Name: "Role", Names: []string{"role", "roles"}},
	{Name: "ClusterRole", Names: []string{"clusterrole", "clusterroles"}, ClusterScoped: true},
	{Name: "RoleBinding", Names: []string{"rolebinding", "rolebindings"}},
	{Name: "ClusterRoleBinding", Names: []string{"clusterrolebinding", "clusterrolebindings"}, ClusterScoped: true},
	{Name: "Node", Names: []string{"node", "nodes", "no"}, ClusterScoped: true},
	{Name: "Namespace", Names: []string{"namespace", "namespaces", "ns"}, ClusterScoped: true},
	{Name: "Event", Names: []string{"event", "events", "ev"}},
	{Name: "Image", Names: []string{"image", "images", "img"}, ClusterScoped: true},
}

// LookupKind finds a kind by any of its words; one that is not known here is taken
// as it was typed.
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

// everyKind is what "all" stands for, as in Kubernetes: what runs, leads there, and scales it.
var everyKind = []string{"pods", "services", "deployments", "statefulsets", "daemonsets", "replicasets", "replicationcontrollers", "jobs", "cronjobs", "revisions", "horizontalpodautoscalers"}

// NewerKinds are those of everyKind that the first release does not know.
var NewerKinds = []string{"statefulsets", "horizontalpodautoscalers", "jobs", "daemonsets", "replicasets", "replicationcontrollers", "cronjobs"}

// IsUnknownKind tells whether an error says only that the leader's build does not know a kind yet
// that "all" stands for.
func IsUnknownKind(c *cli.Context, kind string, err error) bool {
	var refused *connect.Error
	return strings.EqualFold(c.Args().First(), "all") && slices.Contains(NewerKinds, kind) &&
		errors.As(err, &refused) && refused.Code() == connect.CodeInvalidArgument
}

// kindsOf takes apart the kinds of "get po,svc".
func kindsOf(arg string) ([]string, error) {
	var words []string
	for word := range strings.SplitSeq(arg, ",") {
		switch {
		case word == "":
			return nil, clierr.Usage("", "%q: want KIND,KIND", arg)
		case strings.EqualFold(word, "all"):
			words = append(words, everyKind...)
		default:
			words = append(words, word)
		}
	}
	return words, nil
}

// ParseRefs reads "KIND NAME…" or "KIND/NAME…", where KIND can be several. Without
// a name it returns objects that have none: all of that kind. An image goes by its
// reference, in which there may be slashes.
func ParseRefs(args []string, namespace string) ([]*skeinv1.ObjectRef, error) {
	if len(args) == 0 {
		return nil, nil
	}
	var refs []*skeinv1.ObjectRef
	if !strings.Contains(args[0], "/") {
		words, err := kindsOf(args[0])
		if err != nil {
			return nil, err
		}
		for _, word := range words {
			if len(args) == 1 {
				refs = append(refs, &skeinv1.ObjectRef{Kind: word, Namespace: namespace})
			}
			for _, name := range args[1:] {
				if strings.Contains(name, "/") && LookupKind(word).Name != "Image" {
					return nil, clierr.Usage("", "%q: name the kind once (%s NAME NAME) or in front of each (%s/NAME)", name, word, word)
				}
				refs = append(refs, &skeinv1.ObjectRef{Kind: word, Namespace: namespace, Name: name})
			}
		}
		return refs, nil
	}
	for _, arg := range args {
		kind, name, ok := strings.Cut(arg, "/")
		if !ok || kind == "" || name == "" || strings.Contains(name, "/") && LookupKind(kind).Name != "Image" {
			return nil, clierr.Usage("", "%q: want KIND/NAME", arg)
		}
		refs = append(refs, &skeinv1.ObjectRef{Kind: kind, Namespace: namespace, Name: name})
	}
	return refs, nil
}

// PodRef is what a person means who names something that runs: a Pod, else what has Pods and is
// called so, as "skein run" makes one, or the service of a Compose file.
func PodRef(ctx context.Context, t *client.Cluster, namespace, arg string) *skeinv1.ObjectRef {
	if kind, name, ok := strings.Cut(arg, "/"); ok {
		return &skeinv1.ObjectRef{Kind: kind, Namespace: namespace, Name: name}
	}
	pod := &skeinv1.ObjectRef{Kind: "pod", Namespace: namespace, Name: arg}
	if !IsMissing(ctx, t, pod) {
		return pod
	}
	name := compose.Namespace(arg) // objects are called by the same rule
	for _, kind := range []string{"deployment", "job", "statefulset", "daemonset"} {
		if other := (&skeinv1.ObjectRef{Kind: kind, Namespace: namespace, Name: name}); Exists(ctx, t, other) {
			return other
		}
	}
	// The Job of a service that runs once has the version in its name.
	answer, err := t.Get(ctx, &skeinv1.GetRequest{Kind: "jobs", Namespace: namespace, LabelSelector: compose.Component + "=" + compose.Once + ",app=" + name})
	if err == nil && len(answer.GetTable().GetRows()) == 1 {
		_, job, _ := strings.Cut(answer.GetTable().GetRows()[0].GetKey(), "/")
		return &skeinv1.ObjectRef{Kind: "job", Namespace: namespace, Name: job}
	}
	return pod // what is done with it says that it is not there
}

// PodSelector is how a Deployment or Service finds its Pods, "" if it has none.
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

func Exists(ctx context.Context, t *client.Cluster, ref *skeinv1.ObjectRef) bool {
	return Lookup(ctx, t, ref) == nil
}

// IsMissing is false where nobody can tell.
func IsMissing(ctx context.Context, t *client.Cluster, ref *skeinv1.ObjectRef) bool {
	var answer *connect.Error
	return errors.As(Lookup(ctx, t, ref), &answer) && answer.Code() == connect.CodeNotFound
}

func Lookup(ctx context.Context, t *client.Cluster, ref *skeinv1.ObjectRef) error {
	_, err := t.Get(ctx, &skeinv1.GetRequest{
		Kind: ref.GetKind(), Namespace: ref.GetNamespace(), Name: ref.GetName(), Format: skeinv1.Format_FORMAT_NAME,
	})
	return err
}

// FormatRef is an object as it is printed: "deployment/web".
func FormatRef(ref *skeinv1.ObjectRef) string {
	return strings.ToLower(ref.GetKind()) + "/" + ref.GetName()
}

type ReplicaCount struct {
	Name     string
	Replicas int
}

// ParseReplicaCounts reads NAME=N…, nil if one of the arguments is something else.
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

func Named(ref *skeinv1.ObjectRef) string {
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
