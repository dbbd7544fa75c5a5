package live

import (
	"context"

	"connectrpc.com/connect/v2"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/internal/project/inplace"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A Placement is a stored ProjectPlacement.
type Placement struct {
	Metadata metav1.ObjectMeta
	inplace.Placement
}

// Placements returns the placement of a namespace, or those of all namespaces if that is empty.
func Placements(ctx context.Context, cluster *client.Cluster, namespace string) ([]Placement, error) {
	return ListObjects[Placement](ctx, cluster, &skeinv1.GetRequest{Kind: "projectplacements", Namespace: namespace, AllNamespaces: namespace == ""})
}

// PlacementOf returns the placement of a namespace, or nil. A user who may not read it gets nil too, and
// admission then refuses that user's workloads.
func PlacementOf(ctx context.Context, cluster *client.Cluster, namespace string) (*inplace.Placement, error) {
	list, err := Placements(ctx, cluster, namespace)
	switch {
	case connect.CodeOf(err) == connect.CodePermissionDenied:
		return nil, nil
	case err != nil || len(list) == 0:
		return nil, err
	}
	return &list[0].Placement, nil
}
