package convert

import (
	"context"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/project/options"
	"github.com/skein-dev/skein/cli/internal/project/placement"
)

// defaultPlacement returns the InPlace option for a command that may create the project of input.
func defaultPlacement(ctx context.Context, opt *options.Options, input compose.Options) (*compose.InPlace, error) {
	return placement.Default(ctx, opt, func(request *compose.InPlace) *compose.Manifest {
		input.InPlace = request
		input.Inspect = nil
		input.Stored = nil
		input.StoredFiles = nil
		input.Env = nil
		input.EnvFromCluster = false

		project, _ := compose.Convert(ctx, input) // the command's own conversion reports errors
		return project
	})
}
