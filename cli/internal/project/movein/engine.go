package movein

import (
	"context"
	"os"
	"strings"

	"github.com/skein-dev/skein/cli/internal/project/movein/plan"
	"github.com/skein-dev/skein/internal/docker/dockerengine"
)

// readEngine returns Docker's reports about the selected projects.
func (h *host) readEngine(ctx context.Context, selected []*plan.Source) (plan.Engine, error) {
	var containers []dockerengine.Container
	for _, s := range selected {
		containers = append(containers, s.Containers...)
	}
	reports, err := h.Engine.Report(ctx, containers)
	if err != nil {
		return plan.Engine{}, err
	}
	defaults, err := dockerengine.ReadDefaults(h.Socket)

	swaps, _ := os.ReadFile("/proc/swaps") // a kernel without swap lacks the file
	hasSwap := strings.Count(string(swaps), "\n") > 1
	return plan.Engine{Info: h.Info, Reports: reports, Defaults: defaults, HasSwap: hasSwap, AllowUnknown: h.opt.AllowUnsupported}, err
}
