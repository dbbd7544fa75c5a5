package backup

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/internal/text/bytesize"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// announce prints the warnings and notes of plan, and returns an error for each workload that fits no node.
func (r *clusterRestore) announce(plan *skeinv1.RestoreClusterResponse) (unschedulable []error) {
	r.Warn(foldWarnings(slices.Concat(r.backup.Contents.Warnings, plan.GetWarnings()), plan.GetApplied()))
	r.warnUnfrozen(r.requiredParts(plan))
	for _, split := range r.backup.Contents.SplitProjects() {
		if covers(r.backup.scope, split.Namespace) {
			r.Warn([]string{"the volumes and host paths of project " + split.Namespace + " are from different points in time: " + split.Split})
		}
	}
	for _, u := range plan.GetUnschedulable() {
		r.Warn([]string{u.GetReason()})
		unschedulable = append(unschedulable, &clierr.Failure{Message: u.GetReason(), Hint: u.GetHint(), Code: clierr.ExitNotConverged})
	}
	for _, g := range plan.GetKept() {
		fmt.Fprintf(r.out, "kept the existing data in %s\n", formatClaims(g))
	}
	if len(plan.GetKept()) > 0 && !r.start.GetSkipExisting() {
		r.Warn([]string{"an earlier restore of this backup filled these claims, and they keep all changes since then; to return to the backup's data, add --replace"})
	}
	for _, note := range plan.GetNotes() {
		fmt.Fprintln(r.Stderr, "note: "+textutil.Sanitize(note))
	}
	r.hosts.printPlan()
	return unschedulable
}

func (r *clusterRestore) printPlan(plan *skeinv1.RestoreClusterResponse) {
	for _, image := range plan.GetImages() {
		fmt.Fprintf(r.Stdout, "image %s imported (dry run)\n", textutil.Sanitize(image))
	}
	printStopped(r.Stdout, plan.GetStoppedPods(), " (dry run)")
	for _, g := range plan.GetGroups() {
		fmt.Fprintf(r.Stdout, "%s restored to node %s (dry run)\n", formatClaims(g), textutil.Sanitize(g.GetNode()))
	}
	for _, a := range plan.GetApplied() {
		printObject(r.Stdout, a, " (dry run)")
	}
	backups, updates := splitSchedules(plan.GetPausedSchedules())
	for _, name := range updates {
		fmt.Fprintf(r.Stdout, "automatic updates of project %s restored and paused (dry run)\n", textutil.Sanitize(strings.TrimPrefix(name, updatesPrefix)))
	}
	for _, name := range backups {
		fmt.Fprintf(r.Stdout, "backup schedule %s restored and paused (dry run)\n", textutil.Sanitize(name))
	}
	for _, name := range plan.GetPausedZones() {
		fmt.Fprintf(r.Stdout, "DNS zone %s restored and paused (dry run)\n", textutil.Sanitize(name))
	}
	for _, name := range plan.GetPausedTargets() {
		fmt.Fprintf(r.Stdout, "notification target %s restored and paused (dry run)\n", textutil.Sanitize(name))
	}
}

func (r *clusterRestore) printResult(done *skeinv1.RestoreClusterResponse, incomplete bool) {
	outcome := "restored"
	if incomplete {
		outcome = "partly restored"
	}
	if into := r.start.GetInto(); into != "" {
		fmt.Fprintf(r.Text(), "backup %s %s into namespace %s\n", r.backup.Record.ID, outcome, into)
		return
	}
	fmt.Fprintf(r.Text(), "backup %s %s\n", r.backup.Record.ID, outcome)
	r.printPaused(done)
}

// updatesPrefix precedes the name of a project in the name of its update schedule.
const updatesPrefix = "updates/"

func splitSchedules(names []string) (backups, updates []string) {
	for _, name := range names {
		if strings.HasPrefix(name, updatesPrefix) {
			updates = append(updates, name)
		} else {
			backups = append(backups, name)
		}
	}
	return backups, updates
}

// printPaused prints the commands that resume the restored schedules, targets and zones.
func (r *clusterRestore) printPaused(done *skeinv1.RestoreClusterResponse) {
	backups, updates := splitSchedules(done.GetPausedSchedules())
	for _, paused := range []struct {
		what, command string
		names         []string
	}{
		{"backup schedules", "backup resume", backups},
		{"automatic updates", "backup resume", updates},
		{"notification targets", "notify resume", done.GetPausedTargets()},
		{"DNS zones", "dns takeover", done.GetPausedZones()},
	} {
		if len(paused.names) > 0 {
			command := fmt.Sprintf("skein %s %s", paused.command, textutil.Sanitize(strings.Join(paused.names, " ")))
			fmt.Fprintln(r.Stderr, r.Qualify(fmt.Sprintf("note: the restored %s are paused; if this cluster replaces the original, run %q", paused.what, command)))
		}
	}
	if r.backup.Record.Schedule != "" && len(backups) == 0 {
		fmt.Fprintln(r.Stderr, r.Qualify(`note: this restore did not create a backup schedule; run "skein backup schedules" to list the existing ones`))
	}
}

func formatClaims(g *skeinv1.RestoreGroup) string {
	return textutil.Sanitize(g.GetNamespace() + "/" + strings.Join(g.GetClaims(), ", "+g.GetNamespace()+"/"))
}

func printStopped(w io.Writer, pods []string, suffix string) {
	for _, pod := range pods {
		fmt.Fprintf(w, "pod %s stopped%s\n", textutil.Sanitize(pod), suffix)
	}
}

func printObject(w io.Writer, a *skeinv1.Applied, suffix string) {
	if a.GetAction() != "unchanged" {
		fmt.Fprintf(w, "%s %s%s\n", resource.DisplayName(a.GetObject()), textutil.Sanitize(a.GetAction()), suffix)
	}
}

// printObjects prints the results of a phase that belong to no project.
func (r *clusterRestore) printObjects(phase *skeinv1.RestoreClusterResponse) {
	for _, a := range phase.GetApplied() {
		if !r.projects.addObject(a) {
			printObject(r.out, a, "")
		}
	}
}

func (r *clusterRestore) printRestored(g *skeinv1.RestoreGroup, out *skeinv1.RestoreVolumeResponse) {
	r.Warn(out.GetFilled().GetNotices())
	files := out.GetFilled().GetFiles()
	size := out.GetFilled().GetBytes()
	for _, other := range out.GetOthers() {
		r.Warn(other.GetFilled().GetNotices())
		files += other.GetFilled().GetFiles()
		size += other.GetFilled().GetBytes()
	}
	if r.projects.addGroup(g, size) {
		return
	}
	fmt.Fprintf(r.out, "%s restored to node %s: %s, %s\n", formatClaims(g), textutil.Sanitize(out.GetNode()), textutil.Files(files), bytesize.BinaryWithUnit(size))
}

// showProgress draws a bar for the part that is read next. Call erase once that part is closed.
func (r *clusterRestore) showProgress(action string) (erase func()) {
	bar := r.NewBar(action)
	r.backup.Progress = bar.Set

	return func() {
		r.backup.Progress = nil
		bar.Clear()
	}
}
