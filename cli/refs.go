package cli

import (
	"context"
	"errors"
	"slices"
	"strings"

	"connectrpc.com/connect/v2"
	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/compose"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// kind is what the command line knows of a kind: its words, for completion and
// to name rows of several kinds. Which kinds there are is for the server to say.
type kind struct {
	name       string // as in a manifest
	words      []string
	clusterOwn bool // in no namespace
	scales     bool // has a number of replicas
	keepsPods  bool // replaces none when its template changes
}

var kinds = []kind{
	{name: "Pod", words: []string{"pod", "pods", "po"}},
	{name: "Deployment", words: []string{"deployment", "deployments", "deploy"}, scales: true},
	{name: "StatefulSet", words: []string{"statefulset", "statefulsets", "sts"}, scales: true},
	{name: "DaemonSet", words: []string{"daemonset", "daemonsets", "ds"}},
	{name: "ReplicaSet", words: []string{"replicaset", "replicasets", "rs"}, scales: true, keepsPods: true},
	{name: "ReplicationController", words: []string{"replicationcontroller", "replicationcontrollers", "rc"}, scales: true, keepsPods: true},
	{name: "Job", words: []string{"job", "jobs"}, keepsPods: true},
	{name: "CronJob", words: []string{"cronjob", "cronjobs", "cj"}, keepsPods: true},
	{name: "Revision", words: []string{"revision", "revisions", "rev"}},
	{name: "Service", words: []string{"service", "services", "svc"}},
	{name: "Endpoints", words: []string{"endpoints", "ep"}},
	{name: "EndpointSlice", words: []string{"endpointslice", "endpointslices"}},
	{name: "NetworkPolicy", words: []string{"networkpolicy", "networkpolicies", "netpol"}},
	{name: "ResourceQuota", words: []string{"resourcequota", "resourcequotas", "quota"}},
	{name: "AddressPool", words: []string{"addresspool", "addresspools", "pool"}},
	{name: "LimitRange", words: []string{"limitrange", "limitranges", "limits"}},
	{name: "PodDisruptionBudget", words: []string{"poddisruptionbudget", "poddisruptionbudgets", "pdb"}},
	{name: "HorizontalPodAutoscaler", words: []string{"horizontalpodautoscaler", "horizontalpodautoscalers", "hpa"}},
	{name: "ConfigMap", words: []string{"configmap", "configmaps", "cm"}},
	{name: "Secret", words: []string{"secret", "secrets"}},
	{name: "PersistentVolumeClaim", words: []string{"persistentvolumeclaim", "persistentvolumeclaims", "pvc"}},
	{name: "PersistentVolume", words: []string{"persistentvolume", "persistentvolumes", "pv"}, clusterOwn: true},
	{name: "StorageClass", words: []string{"storageclass", "storageclasses", "sc"}, clusterOwn: true},
	{name: "PriorityClass", words: []string{"priorityclass", "priorityclasses", "pc"}, clusterOwn: true},
	{name: "ServiceAccount", words: []string{"serviceaccount", "serviceaccounts", "sa"}},
	{name: "Role", words: []string{"role", "roles"}},
	{name: "ClusterRole", words: []string{"clusterrole", "clusterroles"}, clusterOwn: true},
	{name: "RoleBinding", words: []string{"rolebinding", "rolebindings"}},
	{name: "ClusterRoleBinding", words: []string{"clusterrolebinding", "clusterrolebindings"}, clusterOwn: true},
	{name: "Node", words: []string{"node", "nodes", "no"}, clusterOwn: true},
	{name: "Namespace", words: []string{"namespace", "namespaces", "ns"}, clusterOwn: true},
	{name: "Event", words: []string{"event", "events", "ev"}},
	{name: "Image", words: []string{"image", "images", "img"}, clusterOwn: true},
}

// kindOf finds a kind by any of its words; one that is not known here is taken
// as it was typed.
func kindOf(word string) kind {
	lower := strings.ToLower(word)
	for _, k := range kinds {
		for _, w := range k.words {
			if w == lower {
				return k
			}
		}
	}
	return kind{name: word, words: []string{lower}}
}

// scalableKinds are those that have a number of replicas.
const scalableKinds = "Deployments, StatefulSets, ReplicaSets and ReplicationControllers"

// scalable refuses a kind that is known to have no number of replicas.
func scalable(refs []*skeinv1.ObjectRef, hint string) error {
	for _, ref := range refs {
		k := kindOf(ref.GetKind())
		if !k.scales && slices.ContainsFunc(kinds, func(one kind) bool { return one.name == k.name }) {
			return usageError(hint, "%s cannot be scaled", k.words[1])
		}
	}
	return nil
}

// everyKind is what "all" stands for, as in Kubernetes: what runs, leads there, and scales it.
var everyKind = []string{"pods", "services", "deployments", "statefulsets", "daemonsets", "replicasets", "replicationcontrollers", "jobs", "cronjobs", "revisions", "horizontalpodautoscalers"}

// laterKinds are those of everyKind that the first release does not know.
var laterKinds = []string{"statefulsets", "horizontalpodautoscalers", "jobs", "daemonsets", "replicasets", "replicationcontrollers", "cronjobs"}

// skipped tells whether an error says only that the leader's build does not know a kind yet
// that "all" stands for.
func skipped(c *cli.Context, kind string, err error) bool {
	var refused *connect.Error
	return strings.EqualFold(c.Args().First(), "all") && slices.Contains(laterKinds, kind) &&
		errors.As(err, &refused) && refused.Code() == connect.CodeInvalidArgument
}

// kindsOf takes apart the kinds of "get po,svc".
func kindsOf(arg string) ([]string, error) {
	var words []string
	for word := range strings.SplitSeq(arg, ",") {
		switch {
		case word == "":
			return nil, usageError("", "%q: want KIND,KIND", arg)
		case strings.EqualFold(word, "all"):
			words = append(words, everyKind...)
		default:
			words = append(words, word)
		}
	}
	return words, nil
}

// parseRefs reads "KIND NAME…" or "KIND/NAME…", where KIND can be several. Without
// a name it returns objects that have none: all of that kind. An image goes by its
// reference, in which there may be slashes.
func parseRefs(args []string, namespace string) ([]*skeinv1.ObjectRef, error) {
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
				if strings.Contains(name, "/") && kindOf(word).name != "Image" {
					return nil, usageError("", "%q: name the kind once (%s NAME NAME) or in front of each (%s/NAME)", name, word, word)
				}
				refs = append(refs, &skeinv1.ObjectRef{Kind: word, Namespace: namespace, Name: name})
			}
		}
		return refs, nil
	}
	for _, arg := range args {
		kind, name, ok := strings.Cut(arg, "/")
		if !ok || kind == "" || name == "" || strings.Contains(name, "/") && kindOf(kind).name != "Image" {
			return nil, usageError("", "%q: want KIND/NAME", arg)
		}
		refs = append(refs, &skeinv1.ObjectRef{Kind: kind, Namespace: namespace, Name: name})
	}
	return refs, nil
}

// podRef is what a person means who names something that runs: a Pod, else what has Pods and is
// called so, as "skein run" makes one, or the service of a Compose file.
func (t *cluster) podRef(ctx context.Context, namespace, arg string) *skeinv1.ObjectRef {
	if kind, name, ok := strings.Cut(arg, "/"); ok {
		return &skeinv1.ObjectRef{Kind: kind, Namespace: namespace, Name: name}
	}
	pod := &skeinv1.ObjectRef{Kind: "pod", Namespace: namespace, Name: arg}
	if !t.lacks(ctx, pod) {
		return pod
	}
	name := compose.Namespace(arg) // objects are called by the same rule
	for _, kind := range []string{"deployment", "job", "statefulset", "daemonset"} {
		if other := (&skeinv1.ObjectRef{Kind: kind, Namespace: namespace, Name: name}); t.has(ctx, other) {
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

// podSelector is how a Deployment or Service finds its Pods, "" if it has none.
func podSelector(object map[string]any) string {
	labels, ok := field(object, "spec", "selector", "matchLabels").(map[string]any)
	if !ok {
		labels, _ = field(object, "spec", "selector").(map[string]any)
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

func (t *cluster) has(ctx context.Context, ref *skeinv1.ObjectRef) bool {
	return t.look(ctx, ref) == nil
}

// lacks is false where nobody can tell.
func (t *cluster) lacks(ctx context.Context, ref *skeinv1.ObjectRef) bool {
	var answer *connect.Error
	return errors.As(t.look(ctx, ref), &answer) && answer.Code() == connect.CodeNotFound
}

func (t *cluster) look(ctx context.Context, ref *skeinv1.ObjectRef) error {
	_, err := t.Get(ctx, &skeinv1.GetRequest{
		Kind: ref.GetKind(), Namespace: ref.GetNamespace(), Name: ref.GetName(), Format: skeinv1.Format_FORMAT_NAME,
	})
	return err
}

// shown is an object as it is printed: "deployment/web".
func shown(ref *skeinv1.ObjectRef) string {
	return strings.ToLower(ref.GetKind()) + "/" + ref.GetName()
}
