package backup

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/internal/backup/clusterbackup"
	"github.com/skein-dev/skein/internal/project/hostpaths"
	"github.com/skein-dev/skein/internal/project/inplace"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A pathAction is what a restore does with a host path.
type pathAction int

const (
	pathWrite     pathAction = iota // it has no files
	pathReplace                     // its files are set aside
	pathEqual                       // it has the backup's files
	pathKeep                        // --skip-existing keeps its files
	pathRestored                    // an earlier restore of the backup has filled it
	pathConverted                   // its services now use a claim
	pathConflict                    // it has other files
	pathCovered                     // the action of a path above it applies
)

// A hostPath is a path of the backup that is in scope.
type hostPath struct {
	*clusterbackup.SavedPath
	part  clusterbackup.Part
	link  *clusterbackup.Link // if set, the path has no part
	outer *hostPath           // if set, the path is in the part of that one
	// foreign means that the path is another project's. A restored project only reads it through a mount above.
	foreign bool
	call    *hostCall
	state   *skeinv1.HostPathState
	action  pathAction
	staged  *skeinv1.StagedHostPath
}

// hasOwnPart reports whether the backup has the path as a part.
func (p *hostPath) hasOwnPart() bool { return p.link == nil && p.outer == nil }

func (p *hostPath) isWritten() bool { return p.action == pathWrite || p.action == pathReplace }

// A hostRestore writes the host paths of a restore.
type hostRestore struct {
	*clusterRestore
	plan  *skeinv1.HostRestorePlan
	calls []*hostCall
	paths []*hostPath
	// empty has the mounted paths that have files neither in the backup nor on their nodes.
	empty []string
}

// pathNodes returns the nodes whose host paths a restore of a namespace, or of all, may write.
func pathNodes(contents *clusterbackup.Contents, namespace string) (nodes []string) {
	for _, p := range contents.Paths() {
		if namespace == "" || slices.Contains(p.Namespaces(), namespace) {
			nodes = append(nodes, p.Node)
		}
	}
	slices.Sort(nodes)
	return slices.Compact(nodes)
}

// inScope reports whether a path is used by a namespace that is restored under its own name.
func (h *hostRestore) inScope(uses []clusterbackup.PathUse) bool {
	isRestored := func(use clusterbackup.PathUse) bool { return slices.Contains(h.plan.GetNamespaces(), use.Namespace) }
	return h.start.GetInto() == "" && slices.ContainsFunc(uses, isRestored)
}

// callFor returns the call for a node of the backup.
func (h *hostRestore) callFor(node string) *hostCall {
	node = cmp.Or(h.plan.GetNodes()[node], node)
	i := slices.IndexFunc(h.calls, func(call *hostCall) bool { return call.node == node })
	if i >= 0 {
		return h.calls[i]
	}

	call := &hostCall{node: node}
	h.calls = append(h.calls, call)
	return call
}

// lackingPaths returns the paths in scope that had data which the backup lacks. The user has chosen to do
// without the other omitted paths.
func (h *hostRestore) lackingPaths() []clusterbackup.UnsavedPath {
	paths := slices.Clone(h.backup.Contents.MissingPaths)
	for _, p := range h.backup.Contents.OmittedPaths {
		if isStoredElsewhere(p) || h.isAmongSystemFiles(p) {
			paths = append(paths, p)
		}
	}
	return slices.DeleteFunc(paths, func(p clusterbackup.UnsavedPath) bool { return !h.inScope(p.Uses) })
}

// isStoredElsewhere reports whether the backup has left a path out, although its services need the files.
func isStoredElsewhere(p clusterbackup.UnsavedPath) bool { return p.Undecided || p.Network }

// isAmongSystemFiles reports whether a path was left out with the operating system, although the user may have
// created it, as with /etc/myapp.conf.
func (h *hostRestore) isAmongSystemFiles(p clusterbackup.UnsavedPath) bool {
	if !hostpaths.Within(p.Path, "/etc") && !hostpaths.Within(p.Path, "/usr") {
		return false
	}
	return !slices.ContainsFunc(p.Uses, func(use clusterbackup.PathUse) bool {
		directory := cmp.Or(h.plan.GetDirectories()[use.Namespace], "/")
		return !hostpaths.IsSystem(p.Path, directory) // the user has excluded it
	})
}

// mountsIn returns the parts of an unsaved path that services mount, or that are below their mounts.
func mountsIn(p clusterbackup.UnsavedPath) (mounts []string) {
	for _, use := range p.Uses {
		if !use.Source {
			mounts = append(mounts, use.NameIn(p.Path))
		}
	}
	return mounts
}

// inspect decides what happens to each host path. It changes nothing. The caller must call close.
func (h *hostRestore) inspect(ctx context.Context) error {
	isRequested := len(h.start.GetHosts().GetPathNodes())+len(h.start.GetHosts().GetNodes())+len(h.backup.Contents.MissingPaths) > 0
	if isRequested && h.plan == nil { // release 0.7.0 would start the services without their files
		return clierr.Failed("upgrade the cluster", "the cluster's version can neither restore host paths nor replace a node; nothing was changed")
	}

	for _, part := range h.backup.Contents.Of(clusterbackup.HostPath) {
		if h.inScope(part.Path.Uses) {
			h.paths = append(h.paths, &hostPath{SavedPath: part.Path, part: part, call: h.callFor(part.Path.Node)})
		}
	}
	if h.start.GetSkipExisting() {
		h.addInnerPaths()
	}
	h.addForeignPaths()
	h.addLinks()
	slices.SortStableFunc(h.paths, func(a, b *hostPath) int {
		return cmp.Or(cmp.Compare(a.call.node, b.call.node), cmp.Compare(a.Path, b.Path))
	})
	for _, p := range h.paths {
		p.call.paths = append(p.call.paths, p)
	}
	for _, p := range h.lackingPaths() {
		call := h.callFor(p.Node)
		call.lacking = append(call.lacking, mountsIn(p)...)
	}

	if err := h.openCalls(ctx); err != nil {
		return err
	}
	for _, p := range h.paths {
		if err := h.decide(ctx, p); err != nil {
			return err
		}
	}
	return h.checkConflicts()
}

func (h *hostRestore) openCalls(ctx context.Context) error {
	for _, call := range slices.Clone(h.calls) {
		empty, err := call.open(ctx, h.cluster, &skeinv1.RestorePathsStart{BackupId: h.backup.Record.ID, Directories: h.plan.GetDirectories()})
		if err != nil && slices.ContainsFunc(call.paths, (*hostPath).hasOwnPart) {
			return err
		}
		if err != nil { // the backup may lack the node's paths because it is lost
			h.Warn([]string{"cannot check the host paths of node " + call.node + ": " + clierr.From(err).Message})
			call.close()
			h.calls = slices.DeleteFunc(h.calls, func(other *hostCall) bool { return other == call })
			h.paths = slices.DeleteFunc(h.paths, func(p *hostPath) bool { return p.call == call })
			empty = call.lacking
		}
		h.empty = append(h.empty, empty...)
	}
	return nil
}

func (h *hostRestore) decide(ctx context.Context, p *hostPath) error {
	hasFiles := p.state.GetHasFiles()
	replace := h.start.GetReplace()
	switch {
	case h.isCovered(p):
		p.action = pathCovered
		return nil
	case p.state.GetLinked():
		p.action = pathEqual
		return nil
	case p.state.GetClaim() != "":
		p.action = pathConverted
		return nil
	case !hasFiles:
		p.action = pathWrite
	case p.foreign:
		p.action = pathKeep
		return nil
	case replace:
		p.action = pathReplace
	case h.start.GetSkipExisting():
		p.action = pathKeep
		return nil
	case p.state.GetRestored():
		p.action = pathRestored
		return nil
	default:
		p.action = pathConflict
	}

	// A writer could change the files after the comparison, and they would then not match the restored claims.
	mayChange := replace && slices.ContainsFunc(p.state.GetPods(), (*skeinv1.HostPathPod).GetWrites)
	isUnused := !hasFiles && len(p.state.GetPods()) == 0
	if mayChange || isUnused || p.link != nil {
		return nil
	}

	res, err := h.transfer(ctx, p, true)
	if res.GetEqual() {
		p.action = pathEqual
	}
	return err
}

func (h *hostRestore) checkConflicts() error {
	conflicts := h.named(pathConflict)
	if len(conflicts) == 0 {
		return nil
	}
	return clierr.Failed("keep them with --skip-existing, restore other projects with -n NAMESPACE, or set their files aside with --replace",
		"these host paths have other files than the backup: %s; nothing was changed", abbreviateClaims(conflicts))
}

// named returns the paths with an action.
func (h *hostRestore) named(action pathAction) (names []string) {
	for _, p := range h.paths {
		if p.action == action {
			names = append(names, p.Path)
		}
	}
	return names
}

// written returns the paths that get the backup's files.
func (h *hostRestore) written() []*hostPath {
	return slices.DeleteFunc(slices.Clone(h.paths), func(p *hostPath) bool { return !p.isWritten() })
}

// writtenFiles returns the written paths that are not links.
func (h *hostRestore) writtenFiles() []*hostPath {
	return slices.DeleteFunc(h.written(), func(p *hostPath) bool { return p.link != nil })
}

func (h *hostRestore) transfer(ctx context.Context, p *hostPath, compare bool) (*skeinv1.RestorePathsResponse, error) {
	action := "restoring"
	if compare {
		action = "comparing"
	}
	erase := h.showProgress(action)
	defer erase()

	t := &skeinv1.PathTransfer{Index: int32(slices.Index(p.call.paths, p)), Compare: compare}
	if p.link != nil {
		return p.call.transfer(t, strings.NewReader(""))
	}
	archive, err := h.backup.Read(ctx, p.part)
	if err != nil {
		return nil, err
	}
	defer archive.Close()
	return p.call.transfer(t, archive)
}

// stage writes each path's files beside it, and thereby verifies them.
func (h *hostRestore) stage(ctx context.Context) error {
	for _, p := range h.written() {
		res, err := h.transfer(ctx, p, false)
		if err != nil {
			return err
		}

		p.staged = res.GetStaged()
		for _, notice := range p.staged.GetNotices() {
			h.Warn([]string{p.Path + ": " + notice})
		}
	}
	return nil
}

// hold keeps containers from mounting the staged paths, and adds their Pods to the request that stops them.
func (h *hostRestore) hold() error {
	for _, call := range h.calls {
		res, err := call.request(&skeinv1.RestorePathsRequest{Hold: true})
		if err != nil {
			return err
		}
		h.start.Hosts.Stop = append(h.start.Hosts.Stop, res.GetPods()...)
	}
	for _, p := range h.written() {
		h.start.Hosts.SwitchedPaths = append(h.start.Hosts.SwitchedPaths, p.Path)
		for _, use := range p.Uses {
			if use.RealPath != "" {
				h.start.Hosts.SwitchedPaths = append(h.start.Hosts.SwitchedPaths, use.NameIn(p.Path))
			}
		}
	}
	return nil
}

// switchPaths gives the paths their new files. Their Pods must have stopped.
func (h *hostRestore) switchPaths() error {
	for _, call := range h.calls {
		res, err := call.request(&skeinv1.RestorePathsRequest{Switch: &skeinv1.PathSwitch{Replace: h.start.GetReplace()}})
		if err != nil {
			return err
		}
		h.printSetAside(call, res.GetSetAside())
	}

	for _, p := range h.writtenFiles() {
		for _, namespace := range p.Namespaces() {
			h.projects.addPath(namespace, p.staged.GetBytes())
		}
	}
	return nil
}

// waiting returns the workloads that cannot start for lack of files.
func (h *hostRestore) waiting() (workloads []*skeinv1.ObjectRef) {
	for _, m := range h.plan.GetMounts() {
		isMounted := func(name string) bool { return inplace.Within(name, m.GetPath()) }
		if m.GetPath() != "/" && slices.ContainsFunc(h.empty, isMounted) {
			workloads = append(workloads, m.GetWorkload())
		}
	}
	return workloads
}

// close releases the paths, and deletes the copies that were not switched to.
func (h *hostRestore) close() {
	for _, call := range h.calls {
		call.close()
	}
}

func podNames(pods []*skeinv1.HostPathPod) (names []string) {
	for _, pod := range pods {
		names = append(names, pod.GetNamespace()+"/"+pod.GetName())
	}
	return names
}
