package releaseplan

import (
	"fmt"
	"slices"
	"strings"

	"github.com/skein-dev/skein/internal/project/inplace"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// MigratedData is the risk of every rollback that leaves some data as it is.
const MigratedData = "the earlier code may meet data that the new version has migrated"

// Coverage describes what an update would protect and check. c may be nil.
func Coverage(c *skeinv1.UpdateCoverage) (lines Lines) {
	if c == nil {
		return nil
	}
	if c.GetRefusal() != "" {
		return Lines{{"Protects", "nothing, because it is refused: " + c.GetRefusal()}}
	}

	lines.add("Protects", []string{describeProtection(c)}, "")
	lines.add("Checks", []string{describeChecks(c)}, "")
	return lines
}

func describeProtection(c *skeinv1.UpdateCoverage) string {
	if !c.GetTrial() {
		clauses := []string{"only the code; no data is reverted, inside or outside the project"}
		return strings.Join(addClause(clauses, "an undo can return %s from a snapshot", c.GetSavedDirectories()), "; ")
	}

	var clauses []string
	clauses = addClause(clauses, "%s with a snapshot", c.GetSavedClaims())
	clauses = addClause(clauses, "%s during a rehearsal, and with a snapshot for an undo", c.GetSavedDirectories())
	clauses = addClause(clauses, "%s during a rehearsal only", withoutSnapshots(c))
	if c.GetDirectorySnapshots() {
		clauses = addClause(clauses, "%s (new) with a snapshot", c.GetNewClaims())
	} else {
		clauses = addClause(clauses, "%s (new) with a snapshot if mirrored", c.GetNewClaims())
	}
	if c.GetUnisolated() {
		clauses = append(clauses, "no data outside the project")
	}
	return strings.Join(clauses, "; ")
}

func describeChecks(c *skeinv1.UpdateCoverage) string {
	clauses := []string{"crashes, the ports in use and their web pages"}
	clauses = addClause(clauses, "the front page of %s", c.GetSites())
	if c.GetCheckPath() != "" {
		clauses = append(clauses, c.GetCheckPath()+" (trial.check)")
	}
	clauses = addClause(clauses, "the health check of %s", c.GetHealthChecks())
	clauses = addClause(clauses, "no scheduled task (%s)", c.GetScheduled())
	return strings.Join(clauses, "; ")
}

// CoverageNote describes the updates of the projects that have one CoverageClass.
func CoverageNote(projects []string, class string) string {
	return "updates of " + shortList(projects) + " " + class
}

// CoverageClass is like Coverage, but has no names, so that many projects share one line. It completes
// a sentence that begins with "updates".
func CoverageClass(c *skeinv1.UpdateCoverage) string {
	hasSnapshots := len(c.GetSavedClaims())+len(c.GetNewClaims()) > 0
	hasOthers := len(withoutSnapshots(c)) > 0

	var protects string
	switch {
	case c.GetRefusal() != "":
		return "are refused: " + c.GetRefusal()
	case !c.GetTrial():
		protects = "only the code, and no data inside or outside the project"
	case c.GetUnisolated():
		protects = "the volumes with a snapshot, but no data outside the project"
	case len(c.GetSavedDirectories()) > 0 && len(c.GetDirectoryProblems()) > 0:
		protects = "the data with a snapshot, but some directories during a rehearsal only"
	case len(c.GetSavedDirectories()) > 0:
		protects = "the data with a snapshot"
	case hasSnapshots && hasOthers:
		protects = "the mirrored volumes with a snapshot, and the directories during a rehearsal only"
	case hasOthers:
		protects = "the directories during a rehearsal only"
	default:
		protects = "the volumes with a snapshot"
	}

	checks := "crashes, health checks, ports and front pages"
	if c.GetCheckPath() != "" {
		checks = "crashes, health checks, ports and trial.check"
	}
	if len(c.GetScheduled()) > 0 {
		checks += ", but no scheduled task"
	}
	return "protect " + protects + "; they check " + checks
}

// CoverageWarnings describes the data of a project that a failed update would not return. c may be nil.
// It omits c.DirectoryProblems, which concern every release; see DirectoryWarnings.
func CoverageWarnings(project string, c *skeinv1.UpdateCoverage) []string {
	return coverageWarnings(project, c, false)
}

// InPlaceWarnings is CoverageWarnings for a project in place, whose host paths one command converts.
func InPlaceWarnings(project string, c *skeinv1.UpdateCoverage) []string {
	return coverageWarnings(project, c, true)
}

func coverageWarnings(project string, c *skeinv1.UpdateCoverage, inPlace bool) (warnings []string) {
	if c.GetRefusal() != "" {
		return []string{"updates will be reported but not installed: " + c.GetRefusal()}
	}

	directories := slices.Concat(c.GetHostPaths(), c.GetDirectoryClaims())
	hasData := len(directories)+len(c.GetSavedClaims())+len(c.GetNewClaims()) > 0
	switch {
	case c.GetUnisolated() && !c.GetTrial() && hasData:
		obstacle := "the host's network"
		if len(directories) > 0 {
			obstacle = "storage that is not mirrored (" + shortList(directories) + ")"
		}
		warnings = append(warnings, `with "isolate: false" and `+obstacle+", an update is an ordinary release that reverts no data, so "+MigratedData)
	case c.GetUnisolated() && c.GetTrial():
		warnings = append(warnings, `with "isolate: false", a failed update reverts the volumes but nothing outside the project, so `+MigratedData)
	case c.GetTrial() && !c.GetDirectorySnapshots():
		warnings = noWayBack(project, c, inPlace)
	}

	if text := NeighborWarning(project, c); text != "" {
		warnings = append(warnings, text)
	}
	return warnings
}

// noWayBack describes the directories in a cluster that takes no snapshots of them, as during an upgrade.
func noWayBack(project string, c *skeinv1.UpdateCoverage, inPlace bool) (warnings []string) {
	const risk = "an update is rehearsed first, but once its second run starts there is no way back for "
	switch paths := c.GetHostPaths(); {
	case len(paths) == 0:
	case inPlace:
		warnings = append(warnings, risk+strings.Join(paths, ", ")+"; "+inplace.BackupAdvice(project, paths))
	default:
		warnings = append(warnings, risk+strings.Join(paths, ", ")+`; keep your own backup, or stop the services with "skein scale deploy --all --replicas 0 -n `+project+`", `+
			`copy each directory with "skein volume import NAME SOURCE --mirrored -n `+project+`", and mount that volume instead`)
	}
	for _, claim := range c.GetDirectoryClaims() {
		warnings = append(warnings, risk+"persistentvolumeclaim/"+claim+`; to convert it, run "skein volume mirror `+claim+" -n "+project+`"`)
	}
	return warnings
}

// NeighborWarning describes how a project's connections to other projects affect its updates, or
// returns "". c may be nil.
func NeighborWarning(project string, c *skeinv1.UpdateCoverage) string {
	if len(c.GetNeighbors()) == 0 || c.GetUnisolated() || c.GetRefusal() != "" {
		return ""
	}

	text := "project " + project + " connects to " + shortList(c.GetNeighbors())
	if !c.GetTrial() {
		return text + "; a failed update returns only the code, and no data in another project"
	}
	return text + `, which a trial blocks; if it cannot work without that, set "x-skein: {trial: {isolate: false}}"`
}

func withoutSnapshots(c *skeinv1.UpdateCoverage) []string {
	isSaved := func(name string) bool { return slices.Contains(c.GetSavedDirectories(), name) }
	return slices.DeleteFunc(slices.Concat(c.GetHostPaths(), c.GetDirectoryClaims()), isSaved)
}

func addClause(clauses []string, format string, names []string) []string {
	if len(names) == 0 {
		return clauses
	}
	return append(clauses, fmt.Sprintf(format, strings.Join(names, ", ")))
}

// shortList joins the first few names.
func shortList(names []string) string {
	const limit = 5
	if len(names) > limit {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:limit], ", "), len(names)-limit)
	}
	return strings.Join(names, ", ")
}
