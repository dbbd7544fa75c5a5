package live

import (
	"context"
	"encoding/json"
	"fmt"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/cli/internal/client"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// namespaceAnnotations returns none if the namespace does not exist, or if the user may not read it.
func namespaceAnnotations(ctx context.Context, cluster *client.Cluster, name string) (map[string]string, error) {
	resp, err := cluster.Get(ctx, &skeinv1.GetRequest{Kind: "namespace", Name: name, Format: skeinv1.Format_FORMAT_JSON})
	if code := connect.CodeOf(err); code == connect.CodeNotFound || code == connect.CodePermissionDenied {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}

	var namespace struct {
		Metadata struct{ Annotations map[string]string }
	}
	if err := json.Unmarshal(resp.GetDocument(), &namespace); err != nil {
		return nil, fmt.Errorf("decode namespace %s: %w", name, err)
	}
	return namespace.Metadata.Annotations, nil
}
