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
	"github.com/skein-dev/skein/cli/internal/project"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// SuggestName adds to the answer that nothing has a name what was probably meant: a Deployment of that
// name in another namespace, which the server knows of, or something that runs and has a similar name.
func SuggestName(s *cmdutil.Session, c *cli.Context, cluster *client.Cluster, err error, names ...string) error {
	if connect.CodeOf(err) != connect.CodeNotFound {
		return err
	}
	told := *clierr.From(err)
	for _, name := range names {
		if strings.Contains(name, "/") || resource.Exists(c.Context, cluster, resource.PodRef(c.Context, cluster, cluster.Namespace, name)) {
			continue
		}
		look := resource.Lookup(c.Context, cluster, &skeinv1.ObjectRef{Kind: "deployment", Namespace: cluster.Namespace, Name: name})
		if look == nil {
			continue
		}
		if hint := clierr.From(look).Hint; strings.HasPrefix(hint, "there is one with -n ") {
			told.Hint = hint
			return &told
		}
		namespaces := []string{cluster.Namespace}
		if project, err := project.Name(s, c); err == nil && project != "" && project != cluster.Namespace {
			namespaces = append(namespaces, project)
		}
		for _, namespace := range namespaces {
			if near := textutil.Nearest(name, namesIn(cluster, c, namespace)); near != "" {
				told.Hint = "did you mean " + near + "?"
				return &told
			}
		}
	}
	return err
}

// namesIn are the names of what has Pods in a namespace, and of these.
func namesIn(t *client.Cluster, c *cli.Context, namespace string) []string {
	var names []string
	for _, kind := range []string{"deployments", "statefulsets", "daemonsets", "jobs", "pods"} {
		answer, err := t.Get(c.Context, &skeinv1.GetRequest{Kind: kind, Namespace: namespace})
		if err != nil {
			continue // an older build does not know all kinds
		}
		for _, row := range answer.GetTable().GetRows() {
			_, name, _ := strings.Cut(row.GetKey(), "/")
			names = append(names, name)
			if at := strings.LastIndexByte(name, '-'); kind == "jobs" && at > 0 { // of a service that runs once
				names = append(names, name[:at])
			}
		}
	}
	return names
}

// ManifestsHere says what "-f ." would find in this folder, "" for nothing.
func ManifestsHere(c *cli.Context) string {
	if found := manifest.ComposeOptions(c, ".").Find(); len(found) > 0 {
		return "a " + strings.Join(found, " with a ")
	}
	files, err := manifest.Files(c, ".")
	if err != nil {
		return ""
	}
	for _, name := range files {
		if text, err := os.ReadFile(name); err != nil || !bytes.Contains(text, []byte("apiVersion")) {
			return "" // not all of them are manifests
		}
	}
	if len(files) == 1 {
		return "the manifest " + filepath.Base(files[0])
	}
	return "more than one manifest"
}
