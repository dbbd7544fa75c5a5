package project

import (
	"context"
	"maps"
	"slices"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/project/options"
	"github.com/skein-dev/skein/cli/internal/project/preflight"
	"github.com/skein-dev/skein/internal/project/autoupdate"
	"github.com/skein-dev/skein/internal/project/releaseplan"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// usesTrials reports whether an apply requests a trial, now or for automatic updates.
func usesTrials(opt *options.Options, project *compose.Manifest) bool {
	return opt.Trial || slices.ContainsFunc(project.Updates, func(rule compose.UpdateRule) bool { return rule.Mode == autoupdate.Auto })
}

func coverageWarnings(project *compose.Manifest, coverage *skeinv1.UpdateCoverage) []string {
	if project.Placement != nil {
		return releaseplan.InPlaceWarnings(project.Project, coverage)
	}
	return releaseplan.CoverageWarnings(project.Project, coverage)
}

// directoryWarnings describes the directories that an undo cannot return. resp may be nil.
func directoryWarnings(resp *skeinv1.SubmitReleaseResponse) []cmdutil.StandingWarning {
	problems := map[string]string{}
	maps.Copy(problems, resp.GetCoverage().GetDirectoryProblems())
	maps.Copy(problems, resp.GetDirectoryProblems())
	return cmdutil.Standing(releaseplan.DirectoryWarnings(problems))
}

// warnAboutCoverage prints the data that a failed update would not return. coverage may be nil.
func (r *release) warnAboutCoverage(project *compose.Manifest, coverage *skeinv1.UpdateCoverage) {
	warnings := coverageWarnings(project, coverage)
	r.WarnIfNew(cmdutil.Standing(warnings)...)

	onlyCode := coverage != nil && !coverage.GetTrial()
	explained := len(warnings) > 0 || r.opt.Trial // see noteNoTrial
	if onlyCode && !explained && !r.opt.Quiet() {
		r.NoteIfNew("the project writes to no volume, so a failed automatic update returns only the code, and no data outside the project")
	}
}

// warnAboutNewClaims completes warnAboutCoverage once the new claims have their volumes.
func (r *release) warnAboutNewClaims(ctx context.Context, coverage *skeinv1.UpdateCoverage) {
	if len(coverage.GetNewClaims()) == 0 || !coverage.GetTrial() {
		return
	}
	if coverage.GetDirectorySnapshots() && !coverage.GetUnisolated() { // their kind does not matter
		return
	}

	mirrored := preflight.MirroredClaims(ctx, r.cluster)
	directories := &skeinv1.UpdateCoverage{Trial: !coverage.GetUnisolated(), Unisolated: coverage.GetUnisolated()}
	for _, claim := range coverage.GetNewClaims() {
		switch isMirrored, known := mirrored[claim]; {
		case !known:
			r.Warn([]string{"persistentvolumeclaim/" + claim + " has no volume yet; unless it gets a mirrored one, an update has no way back for it"})
		case !isMirrored:
			directories.DirectoryClaims = append(directories.DirectoryClaims, claim)
		}
	}
	r.WarnIfNew(cmdutil.Standing(releaseplan.CoverageWarnings(r.cluster.Namespace, directories))...)
}
