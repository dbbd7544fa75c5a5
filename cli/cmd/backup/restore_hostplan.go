package backup

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/internal/backup/clusterbackup"
	"github.com/skein-dev/skein/internal/text/bytesize"
)

// printPlan lists the replaced nodes, and the host paths with what happens to them.
func (h *hostRestore) printPlan() {
	nodes := h.plan.GetNodes()
	for _, old := range slices.Sorted(maps.Keys(nodes)) {
		h.printLine("node %s replaces node %s", nodes[old], old)
	}

	for _, call := range h.calls {
		if len(call.paths) > 0 {
			h.printLine("host paths on node %s:", call.node)
		}
		for _, p := range call.paths {
			if p.isListed() {
				h.printLine("  %s: %s", p.describe(), p.describeAction())
			}
		}
	}

	if restored := h.named(pathRestored); len(restored) > 0 {
		h.Warn([]string{"an earlier restore of this backup filled " + abbreviateClaims(restored) + ", and all changes since then are kept; to return to the backup's files, add --replace"})
	}
	for _, p := range h.written() {
		h.Warn(p.doubts())
		if p.part.Unfrozen {
			h.Warn([]string{p.Path + " was read without a freeze, so its files may be from different points in time"})
		}
	}
}

func (h *hostRestore) printLine(format string, args ...any) {
	fmt.Fprintln(h.Stdout, textutil.Sanitize(fmt.Sprintf(format, args...)))
}

// isListed reports whether the plan has a line for a path. One link may serve several uses, and is listed
// once.
func (p *hostPath) isListed() bool {
	if p.link == nil {
		return p.action != pathCovered
	}
	if p.action != pathEqual {
		return true
	}

	first := slices.IndexFunc(p.call.paths, func(other *hostPath) bool { return other.link != nil && other.Path == p.Path })
	isChanged := func(other *hostPath) bool { return other.Path == p.Path && other.action != pathEqual }
	return p.call.paths[first] == p && !slices.ContainsFunc(p.call.paths, isChanged)
}

func (p *hostPath) describe() string {
	resolved := p.state.GetRealPath()
	switch {
	case p.link != nil:
		return resolved
	case resolved != p.Path:
		return p.Path + " (a link to " + resolved + ")"
	}
	return p.Path
}

func (p *hostPath) describeAction() string {
	text := "restore " + bytesize.BinaryWithUnit(p.Bytes)
	equal := "already has the backup's files"
	switch {
	case p.outer != nil:
		text = "restore from the backup of " + p.outer.Path
	case p.link != nil && p.state.GetRealPath() != p.Path:
		text = "create a link, because " + p.Path + " was a link to " + p.link.Target
	case p.link != nil:
		text = "create a link to " + p.link.Target
	}
	if p.link != nil {
		equal = "already leads to " + p.link.Target
	}

	switch p.action {
	case pathWrite:
	case pathReplace:
		text += ", and set the current files aside"
	case pathEqual:
		return equal
	case pathConverted:
		return "skip, because its data is now in persistentvolumeclaim " + p.state.GetClaim()
	default:
		if p.foreign {
			return "keep the current files, which belong to " + strings.Join(p.Namespaces(), ", ")
		}
		return "keep the current files"
	}

	if pods := p.state.GetPods(); len(pods) > 0 {
		text += "; stops " + abbreviateClaims(podNames(pods))
	}
	return text
}

// doubts returns the reasons for which a path needs a confirmation.
func (p *hostPath) doubts() (reasons []string) {
	if p.state.GetLacksDisk() {
		reasons = append(reasons, fmt.Sprintf("%s was on the disk at %s, but would be written to the one at %s on node %s",
			p.Path, p.MountPoint, p.state.GetMountPoint(), p.call.node))
	}
	if p.state.GetInSystemTree() {
		reasons = append(reasons, p.state.GetRealPath()+" is among the files of the operating system")
	}
	return reasons
}

// confirm asks before any host path is written. Without a terminal, only a doubtful path needs --yes.
func (h *hostRestore) confirm(c *cli.Context) error {
	written := h.written()
	if len(written) == 0 || c.Bool("yes") {
		return nil
	}
	if h.InTTY {
		return h.Confirm(c, "Continue?")
	}

	for _, p := range written {
		reasons := p.doubts()
		switch {
		case len(reasons) == 0:
		case p.state.GetLacksDisk():
			return clierr.Usage("mount that disk, or add --yes to restore without it", "%s; nothing was changed", reasons[0])
		default:
			return clierr.Usage("if a project was there, add --yes", "%s; nothing was changed", reasons[0])
		}
	}
	return nil
}

func (h *hostRestore) printSetAside(call *hostCall, asides map[string]string) {
	for _, name := range slices.Sorted(maps.Keys(asides)) {
		h.printLine("the previous files of %s are in %s on node %s; delete them when you no longer need them", name, asides[name], call.node)
	}
}

// gapErrors returns an error for each path in scope that the backup lacks, unless the user has excluded it.
func (h *hostRestore) gapErrors(c *cli.Context) (errs []error) {
	for _, p := range h.lackingPaths() {
		waits := slices.ContainsFunc(mountsIn(p), func(name string) bool { return slices.Contains(h.empty, name) })
		isOmitted := isStoredElsewhere(p) || h.isAmongSystemFiles(p)
		if isOmitted && !waits {
			continue
		}

		outcome := "it is left as it is"
		if waits {
			outcome = "no service that mounts it can start"
		}
		errs = append(errs, clierr.Failed(h.pathGapHint(c, p, waits), "backup %s lacks %s (%s); %s", h.backup.Record.ID, p.Path, p.Reason, outcome))
	}
	return errs
}

func (h *hostRestore) pathGapHint(c *cli.Context, p clusterbackup.UnsavedPath, waits bool) string {
	last := h.backup.lastCopyOfPath(p.Node, p.Path)
	switch {
	case p.Network:
		return "mount its file system; the services then start"
	case last == nil && waits:
		return `put its files back, or see "skein status" for how to start without them`
	case last == nil:
		return "no other backup in " + h.backup.location.name + " is known to have it"
	}

	use := slices.IndexFunc(p.Uses, func(use clusterbackup.PathUse) bool { return h.inScope([]clusterbackup.PathUse{use}) })
	flags := []string{"--from", last.ID, "-n", p.Uses[use].Namespace, "--skip-existing"}
	if next := h.plan.GetNodes()[p.Node]; next != "" {
		flags = append(flags, "--node", p.Node+"="+next)
	}
	if !waits {
		return "to restore the last copy unless the path has files, along with any objects of that backup that do not exist: " + h.restoreCommand(c, flags...)
	}
	return "to restore the last copy, along with any objects of that backup that do not exist: " + h.restoreCommand(c, flags...)
}

// lastCopyOfPath returns the newest intact backup of the same cluster or an ancestor that has a host path, or nil.
func (b *chosenBackup) lastCopyOfPath(node, name string) *clusterbackup.Record {
	for _, r := range b.othersInScope() {
		if slices.Contains(r.Paths, r.HashPath(node, name)) {
			return r
		}
	}
	return nil
}

// convertedErrors returns an error for each path whose services do not get the backup's files. With
// --skip-existing, the user has requested that.
func (h *hostRestore) convertedErrors(c *cli.Context) (errs []error) {
	for _, p := range h.paths {
		if p.action != pathConverted || p.link != nil || h.start.GetSkipExisting() {
			continue
		}

		command := h.restoreCommand(c, "--from", h.backup.Record.ID, "--path", p.Path, "--to", "from-backup")
		errs = append(errs, clierr.Failed("to download the backup's files: "+command,
			"%s keeps its current files, because it was moved into persistentvolumeclaim %s after the backup", p.Path, p.state.GetClaim()))
	}
	return errs
}
