package target

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"

	"connectrpc.com/connect/v2"
	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/manifest"
	"github.com/skein-dev/skein/cli/internal/projectflags"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// SuggestName adds a hint to a not-found error. If the server reports a Deployment with that name
// in another namespace, the hint suggests that Deployment. Otherwise it suggests a Pod or workload
// with a similar name.
func SuggestName(s *cmdutil.Session, c *cli.Context, cluster *client.Cluster, err error, names ...string) error {
	if connect.CodeOf(err) != connect.CodeNotFound {
		return err
	}
	failure := *clierr.From(err)
	for _, name := range names {
		if strings.Contains(name, "/") || resource.Exists(c.Context, cluster, resource.PodRef(c.Context, cluster, cluster.Namespace, name)) {
			continue
		}
		lookupErr := resource.Lookup(c.Context, cluster, &skeinv1.ObjectRef{Kind: "deployment", Namespace: cluster.Namespace, Name: name})
		if lookupErr == nil {
			continue
		}
		hint := clierr.From(lookupErr).Hint
		if strings.HasPrefix(hint, "add -n ") {
			failure.Hint = hint
			return &failure
		}
		namespaces := []string{cluster.Namespace}
		if project, err := projectflags.ProjectName(s, c); err == nil && project != "" && project != cluster.Namespace {
			namespaces = append(namespaces, project)
		}
		for _, namespace := range namespaces {
			if near := textutil.Nearest(name, workloadNames(cluster, c, namespace)); near != "" {
				failure.Hint = "did you mean " + near + "?"
				return &failure
			}
		}
	}
	return err
}

// workloadNames returns the names of the workloads and Pods in a namespace.
func workloadNames(cluster *client.Cluster, c *cli.Context, namespace string) []string {
	var names []string
	for _, kind := range []string{"deployments", "statefulsets", "daemonsets", "jobs", "pods"} {
		resp, err := cluster.Get(c.Context, &skeinv1.GetRequest{Kind: kind, Namespace: namespace})
		if err != nil {
			continue // the user may not list every kind
		}
		for _, row := range resp.GetTable().GetRows() {
			_, name, _ := strings.Cut(row.GetKey(), "/")
			names = append(names, name)
			if at := strings.LastIndexByte(name, '-'); kind == "jobs" && at > 0 { // the name of a one-shot service
				names = append(names, name[:at])
			}
		}
	}
	return names
}

// ManifestsHere describes the manifests that "-f ." would find, or returns "" if there are none.
func ManifestsHere(c *cli.Context) string {
	files, err := manifest.Files(c, ".")
	if err != nil {
		return ""
	}
	for _, name := range files {
		if text, err := os.ReadFile(name); err != nil || !bytes.Contains(text, []byte("apiVersion")) {
			return "" // not all files are manifests
		}
	}
	if len(files) == 1 {
		return "the manifest " + filepath.Base(files[0])
	}
	return "several manifests"
}
