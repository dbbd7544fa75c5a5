package project

import (
	"fmt"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/project/options"
	"github.com/skein-dev/skein/cli/internal/project/reservation"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// CheckTrialFlags refuses --trial where no project can have one. It needs no conversion, so it comes
// before a build.
func CheckTrialFlags(opt *options.Options) error {
	if opt.Trial && opt.Preview.SourceSet {
		return clierr.Usage("create the preview first", "--trial cannot be used with --data-from")
	}
	return nil
}

// checkTrialReservation refuses a trial that the leader would not run.
func checkTrialReservation(opt *options.Options, reserved *reservation.Reservation) error {
	if opt.Trial && !reserved.Granted {
		return &clierr.Failure{Message: "--trial needs the edit role in the project's namespace; nothing was changed", Code: clierr.ExitForbidden}
	}
	return nil
}

// trialOptions returns nil without --trial.
func trialOptions(opt *options.Options, project *compose.Manifest) *skeinv1.TrialOptions {
	if !opt.Trial {
		return nil
	}
	return project.Trial.Options()
}

// noteNoTrial explains a plan, which may be nil, that lacks the requested trial.
func noteNoTrial(opt *options.Options, plan *skeinv1.ReleasePlan) {
	switch {
	case !opt.Trial, plan == nil, plan.GetTrial():
	case plan.GetUnisolated():
		fmt.Fprintln(opt.Session.Stderr, `with "isolate: false", this project gets no trial, so visitors reach the new version before it is checked; no data is reverted`)
	default:
		fmt.Fprintln(opt.Session.Stderr, "the project has no data that a trial could protect, so visitors reach the new version before it is checked; data outside the project is never reverted")
	}
}
