package cli

import (
	"context"
	"slices"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// ListCustomKinds serves two kinds in the category "stores".
func (*fake) ListCustomKinds(_ context.Context, req *skeinv1.ListCustomKindsRequest) (*skeinv1.ListCustomKindsResponse, error) {
	kinds := []*skeinv1.CustomKind{
		{Kind: "Database", Group: "example.test", Singular: "database", Plural: "databases", ShortNames: []string{"dbs"}, Namespaced: true, ReplicasPath: ".spec.cluster.instances"},
		{Kind: "Engine", Group: "example.test", Singular: "engine", Plural: "engines"},
	}
	return &skeinv1.ListCustomKindsResponse{Kinds: slices.DeleteFunc(kinds, func(k *skeinv1.CustomKind) bool {
		names := []string{"", "stores", k.GetSingular(), k.GetPlural(), k.GetSingular() + ".example.test"}
		return !slices.Contains(append(names, k.GetShortNames()...), req.GetName())
	})}, nil
}
