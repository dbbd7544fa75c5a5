package convert

import (
	"context"

	"github.com/skein-dev/skein/cli/internal/manifest"
	"github.com/skein-dev/skein/cli/internal/project/images"
	"github.com/skein-dev/skein/cli/internal/project/live"
	"github.com/skein-dev/skein/cli/internal/project/options"
	"github.com/skein-dev/skein/cli/internal/project/variables"
)

// ServiceInFile converts the Compose file that is given with -f or found in the current directory,
// and enables the profiles of the named service. It returns nil if there is no such file, project
// or service.
func ServiceInFile(ctx context.Context, opt *options.Options, project, service string) (*manifest.Manifest, error) {
	input := opt.Compose
	input.Files = input.Find()
	if len(input.Files) == 0 {
		input.Files = opt.Files
	}
	if len(input.Files) == 0 {
		return nil, nil
	}
	if !opt.FilesSet && opt.Session.Project != "" && !appliedFrom(ctx, opt, project, input) {
		return nil, nil // -p names a different project than the one in this directory
	}
	input.Name = project
	input.Service = service
	inspected := &inspection{inspect: images.Inspector(opt, false)}
	input.Inspect = inspected.once
	input.Stored = live.StoredFunc(opt)
	variables.UseStore(opt, &input)

	var err error
	input.InPlace, err = defaultPlacement(ctx, opt, input)
	if err != nil {
		return nil, err
	}
	m, err := convert(ctx, opt, input)
	if err != nil || m.Project.Workload(service) == nil {
		return nil, err
	}

	inspected.addBase(m, input)
	return m, nil
}
