// Package live reads the state of a Compose project from the cluster. It changes nothing.
package live

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/resource"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// CopyOfAnnotation, on the Namespace of a preview, names its source.
const CopyOfAnnotation = "skein.dev/copy-of"

// ListObjects returns the objects that a request selects.
func ListObjects[T any](ctx context.Context, cluster *client.Cluster, request *skeinv1.GetRequest) ([]T, error) {
	request.Format = skeinv1.Format_FORMAT_JSON
	resp, err := cluster.Get(ctx, request)
	if err != nil {
		return nil, err
	}
	list, err := output.SplitList(resp.GetDocument())
	if err != nil {
		return nil, err
	}
	out := make([]T, len(list))
	for i, raw := range list {
		if err := json.Unmarshal(raw, &out[i]); err != nil {
			return nil, fmt.Errorf("decode %s: %w", request.GetKind(), err)
		}
	}
	return out, nil
}

// List returns the objects of a kind that match a selector, decoded from JSON.
func List[T any](ctx context.Context, cluster *client.Cluster, kind, selector string) ([]T, error) {
	return ListObjects[T](ctx, cluster, &skeinv1.GetRequest{Kind: kind, Namespace: cluster.Namespace, LabelSelector: selector})
}

// Selector returns the label selector for a project's objects, excluding the copies owned by
// revisions.
func Selector(project string) string { return compose.PartOf + "=" + project + ",!skein.dev/copy" }

// Exists reports whether the current namespace was created from a Compose file.
func Exists(ctx context.Context, cluster *client.Cluster) bool {
	namespace, _, err := resource.Read(ctx, cluster, &skeinv1.ObjectRef{Kind: "namespace", Name: cluster.Namespace})
	return err == nil && output.Field(namespace, "metadata", "annotations", compose.FileAnnotation) != nil
}

// ObjectRef returns the reference to an object of the current project.
func ObjectRef(cluster *client.Cluster, o compose.Object) *skeinv1.ObjectRef {
	kind, _ := o.Fields["kind"].(string)
	return &skeinv1.ObjectRef{Kind: strings.ToLower(kind), Namespace: cluster.Namespace, Name: o.Name()}
}
