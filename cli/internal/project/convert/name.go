package convert

import (
	"cmp"
	"context"
	"errors"
	"os"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/manifest"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/project/options"
	"github.com/skein-dev/skein/cli/internal/resource"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// ProjectName returns the name of the selected project, taken from -p, from the file given with -f, or
// from the Compose file in the working directory.
func ProjectName(ctx context.Context, opt *options.Options) (string, error) {
	if name := cmp.Or(opt.ProjectName, opt.Session.Project); name != "" {
		return compose.Namespace(name), nil
	}
	input := opt.Compose
	files := opt.Files
	if len(files) == 0 && opt.Session.NamespaceSet {
		return "", nil
	}
	if found := input.Find(); len(found) > 0 {
		files = found
	}
	if len(files) == 0 {
		return compose.Namespace(os.Getenv("COMPOSE_PROJECT_NAME")), nil
	}
	texts := map[string][]byte{}
	for _, name := range files {
		if name == compose.Stdin || manifest.IsURL(name) {
			text, err := manifest.ReadFile(ctx, opt.Session, name)
			if err != nil {
				return "", err
			}
			texts[name] = text
		}
	}
	input.Files, input.Texts = projectFiles(files, texts)
	name, err := compose.ProjectName(input)
	var invalid compose.Refusals
	switch {
	case errors.As(err, &invalid):
		return "", manifest.ValidationError(invalid)
	case err != nil:
		return "", clierr.Unreadable(err)
	}
	return name, nil
}

// LocalServices returns the services of the Compose file in the working directory. It returns nil if that
// file is missing or invalid.
func LocalServices(opt *options.Options) []string {
	input := opt.Compose
	files := input.Find()
	if len(files) == 0 {
		return nil
	}

	input.Files, input.Texts = projectFiles(files, nil)
	names, _ := compose.ServiceNames(input) // commands that need the file report its errors
	return names
}

// appliedFrom reports whether a project is new or was applied from the files in input.
func appliedFrom(ctx context.Context, opt *options.Options, project string, input compose.Options) bool {
	cluster, err := opt.Connect()
	if err != nil {
		return false
	}
	namespace, _, err := resource.Read(ctx, cluster, &skeinv1.ObjectRef{Kind: "namespace", Name: project})
	file, _ := output.Field(namespace, "metadata", "annotations", compose.FileAnnotation).(string)
	return err != nil || file == "" || sameFile(file, input.Files[0])
}

// sameFile reports whether two paths name the same file.
func sameFile(a, b string) bool {
	infoA, errA := os.Stat(a)
	infoB, errB := os.Stat(b)
	return errA == nil && errB == nil && os.SameFile(infoA, infoB)
}
