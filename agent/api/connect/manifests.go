package connect

import (
	"context"
	"fmt"

	"github.com/skein-dev/skein/agent/object/manifest"

	"github.com/skein-dev/skein/agent/api/backend"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// manifests parses the manifests of a delete request and counts the objects it skipped.
func manifests(ctx context.Context, req *skeinv1.DeleteRequest, custom manifest.CustomKinds) (list []manifest.Manifest, skipped int, err error) {
	namespace := backend.NamespaceOrDefault(req.GetNamespace())
	list, skipped, err = manifest.ParseNames(ctx, req.GetFilename(), req.GetManifest(), namespace, custom)
	if err == nil && req.GetEnforceNamespace() {
		err = manifest.CheckNamespace(list, namespace)
	}
	return list, skipped, err
}

// skippedWarning returns a warning about n skipped objects, if there are any.
func skippedWarning(n int) []string {
	if n == 0 {
		return nil
	}
	return []string{fmt.Sprintf("skipped objects that Deployments manage (%d): Pods, Revisions, and their copies of ConfigMaps and Secrets", n)}
}
