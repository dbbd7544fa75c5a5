package resource

import (
	"context"
	"slices"
	"strings"

	"github.com/skein-dev/skein/cli/internal/client"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// IsBuiltin reports whether word names one of [Kinds].
func IsBuiltin(word string) bool { return len(LookupKind(word).Names) > 1 }

// CustomKinds returns the custom kinds that word stands for: one kind, or the members of a category.
// An empty word stands for all custom kinds. It returns none if the cluster cannot list them, so
// that the request that follows reports the error.
func CustomKinds(ctx context.Context, cluster *client.Cluster, word string) []Kind {
	resp, _ := cluster.ListCustomKinds(ctx, &skeinv1.ListCustomKindsRequest{Name: word})
	var kinds []Kind
	for _, k := range resp.GetKinds() {
		names := []string{k.GetSingular() + "." + k.GetGroup(), k.GetPlural() + "." + k.GetGroup(), k.GetSingular(), k.GetPlural()}
		kinds = append(kinds, Kind{
			Name: k.GetKind(), Names: append(names, k.GetShortNames()...), Group: k.GetGroup(),
			ClusterScoped: !k.GetNamespaced(), Scalable: k.GetReplicasPath() != "", replicasPath: k.GetReplicasPath(),
		})
	}
	return kinds
}

// ResolveKind is like [LookupKind], but also finds the cluster's custom kinds.
func ResolveKind(ctx context.Context, cluster *client.Cluster, word string) Kind {
	if !IsBuiltin(word) && word != "" {
		if kinds := CustomKinds(ctx, cluster, word); len(kinds) == 1 {
			return kinds[0]
		}
	}
	return LookupKind(word)
}

// ExpandCategories replaces each reference to all objects of a category or of a custom kind with
// references that use the qualified names of the kinds.
func ExpandCategories(ctx context.Context, cluster *client.Cluster, refs []*skeinv1.ObjectRef) []*skeinv1.ObjectRef {
	var out []*skeinv1.ObjectRef
	for _, ref := range refs {
		var kinds []Kind
		if ref.GetName() == "" && !IsBuiltin(ref.GetKind()) && strings.Count(ref.GetKind(), ".") < 2 { // a longer name may select a version
			kinds = CustomKinds(ctx, cluster, ref.GetKind())
		}
		if len(kinds) == 0 {
			out = append(out, ref)
		}
		for _, k := range kinds {
			out = append(out, &skeinv1.ObjectRef{Kind: k.Names[0], Namespace: ref.GetNamespace()})
		}
	}
	return out
}

// ReplicasPath returns the names of the fields that lead to the replica count.
func (k Kind) ReplicasPath() []string {
	if k.replicasPath == "" {
		return []string{"spec", "replicas"}
	}
	return strings.Split(strings.TrimPrefix(k.replicasPath, "."), ".")
}

// KindInManifest returns the name under which the server finds the kind of a manifest. The name of
// a custom kind includes its group, because several groups may use the same name.
func KindInManifest(apiVersion, kind string) string {
	group, _, _ := strings.Cut(apiVersion, "/")
	builtinGroup := !strings.Contains(group, ".") || group == "skein.dev" || strings.HasSuffix(group, ".k8s.io")
	if builtinGroup && (!strings.Contains(group, ".") || slices.ContainsFunc(Kinds, func(k Kind) bool { return k.Name == kind })) {
		return LookupKind(kind).Names[0]
	}
	return strings.ToLower(kind) + "." + group
}
