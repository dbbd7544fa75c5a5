package preflight

import (
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/manifest"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/project/images"
	"github.com/skein-dev/skein/cli/internal/project/options"
	"github.com/skein-dev/skein/cli/internal/resource"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// CheckProject runs the validation that needs the cluster's state.
func CheckProject(ctx context.Context, opt *options.Options, cluster *client.Cluster, project *compose.Manifest) error {
	if err := CheckExternal(ctx, cluster, project); err != nil {
		return err
	}
	if err := checkNamesake(ctx, opt, cluster, project); err != nil {
		return err
	}
	if err := checkData(ctx, opt, cluster, project); err != nil {
		return err
	}
	return images.WarnMissingBuilds(ctx, opt, cluster, project)
}

// CheckExternal rejects a project whose external objects do not exist, because its services would
// wait for them.
func CheckExternal(ctx context.Context, cluster *client.Cluster, project *compose.Manifest) error {
	var notes []compose.Note
	for _, external := range project.External {
		if resource.IsMissing(ctx, cluster, &skeinv1.ObjectRef{Kind: external.Kind, Namespace: cluster.Namespace, Name: external.Name}) {
			notes = append(notes, external.Note)
		}
	}
	if len(notes) == 0 {
		return nil
	}
	if resource.IsMissing(ctx, cluster, &skeinv1.ObjectRef{Kind: "namespace", Name: cluster.Namespace}) {
		notes[0].Hint = "skein create namespace " + cluster.Namespace + " && " + notes[0].Hint
	}
	return manifest.ValidationError(notes)
}

// checkNamesake rejects a project whose namespace belongs to another one. Docker keeps my_app and my-app
// apart, but a namespace cannot have an underscore.
func checkNamesake(ctx context.Context, opt *options.Options, cluster *client.Cluster, project *compose.Manifest) error {
	if opt.ProjectName != "" || opt.Session.NamespaceSet {
		return nil
	}

	// After an error the project is new, or the apply itself fails.
	object, _, _ := resource.Read(ctx, cluster, &skeinv1.ObjectRef{Kind: "namespace", Name: project.Project})
	file, _ := output.Field(object, "metadata", "annotations", compose.FileAnnotation).(string)
	if !areNamesakes(file, project.Source) {
		return nil
	}
	return clierr.Usage(fmt.Sprintf("use -p NAME to give this project another name, or -p %s to replace the other one", project.Project),
		"namespace %s belongs to the project in %s, whose name differs only in its punctuation; nothing was changed", project.Project, filepath.Dir(file))
}

// areNamesakes reports whether two Compose files exist in directories whose names differ, but give the same
// namespace.
func areNamesakes(stored, own string) bool {
	if _, err := os.Stat(stored); err != nil || !filepath.IsAbs(stored) || !filepath.IsAbs(own) {
		return false
	}
	a := filepath.Base(filepath.Dir(stored))
	b := filepath.Base(filepath.Dir(own))
	return !strings.EqualFold(a, b) && compose.Namespace(a) == compose.Namespace(b)
}

// checkData rejects a new project whose volumes exist under another project name. This happens when
// the project's directory is renamed, or when a name is added to the Compose file.
func checkData(ctx context.Context, opt *options.Options, cluster *client.Cluster, project *compose.Manifest) error {
	if len(project.Volumes()) == 0 || opt.ProjectName != "" || opt.Session.NamespaceSet {
		return nil
	}
	resp, err := cluster.Get(ctx, &skeinv1.GetRequest{Kind: "persistentvolumeclaims", AllNamespaces: true, LabelSelector: compose.Component + "=" + compose.Data})
	if connect.CodeOf(err) == connect.CodePermissionDenied {
		return nil // the user could not use the volumes of another namespace either
	} else if err != nil {
		return err
	}
	claims := map[string][]string{}
	for _, row := range resp.GetTable().GetRows() {
		namespace, name, _ := strings.Cut(row.GetKey(), "/")
		claims[namespace] = append(claims[namespace], name)
	}
	if len(claims[project.Project]) > 0 {
		return nil
	}
	for _, other := range slices.Sorted(maps.Keys(claims)) {
		if !project.HasVolumesIn(claims[other]) {
			continue
		}
		object, _, err := resource.Read(ctx, cluster, &skeinv1.ObjectRef{Kind: "namespace", Name: other})
		if err != nil {
			continue // deleted concurrently
		}
		file, _ := output.Field(object, "metadata", "annotations", compose.FileAnnotation).(string)
		if _, err := os.Stat(file); !filepath.IsAbs(file) || err == nil && file != project.Source {
			continue // a different project: its Compose file still exists or was never on disk
		}
		return clierr.Usage(fmt.Sprintf("use -p %s to keep those volumes, or -p %s to start with empty ones", other, project.Project),
			"project %s is new, but project %s already has volumes from a matching Compose file (%s): %s", project.Project, other, file, strings.Join(project.Volumes(), ", "))
	}
	return nil
}
