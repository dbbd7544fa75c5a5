package agenttest

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"testing/fstest"
	"time"

	"github.com/skein-dev/skein/agent"
	"github.com/skein-dev/skein/agent/leader/directories"
	"github.com/skein-dev/skein/agent/volume/freeze"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/container"
)

// A directoryNode is one agent's view of its machine's directoryStore. It follows the contract of
// DirectorySnapshotPeerService, and checks that the leader does too.
type directoryNode struct {
	shop    *shop
	machine *Machine
	proc    *process
	store   *directoryStore
}

// storeDirectories lets a machine take snapshots of its directories.
func (s *shop) storeDirectories(m *Machine, seed uint64) {
	store := newDirectoryStore(seed)
	s.disks[m].snapshots = store

	configure := m.configure
	m.configure = func(cfg *agent.Config, proc *process) {
		configure(cfg, proc)
		cfg.Host.Directories = func(func() freeze.Pods) directories.Node {
			return &directoryNode{shop: s, machine: m, proc: proc, store: store}
		}
	}
}

// work lets time pass in a phase. It fails if the call or the agent ends meanwhile.
func (n *directoryNode) work(ctx context.Context, phase directoryPhase, d time.Duration) error {
	n.shop.trace.add("DIRS", "%s: %s", n.machine.Name, phase)
	n.store.locked(func() { n.store.busy[phase]++ })
	defer n.store.locked(func() { n.store.busy[phase]-- })

	select {
	case <-time.After(d):
		return n.proc.enter()
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

func (n *directoryNode) pathOf(d *skeinv1.Directory) string {
	if d.GetVolume() != "" {
		return n.shop.mirrors.dir(d.GetVolume())
	}
	return filepath.Join(n.shop.disks[n.machine].root, d.GetName())
}

func (n *directoryNode) pathsOf(set *skeinv1.DirectorySet) (dirs []string) {
	for _, d := range set.GetDirectories() {
		dirs = append(dirs, n.pathOf(d))
	}
	return dirs
}

// users returns the running containers that mount the real directories.
func (n *directoryNode) users(set *skeinv1.DirectorySet) (users []container.Spec) {
	dirs := n.pathsOf(set)
	isInSet := func(mount container.Mount) bool {
		return slices.ContainsFunc(dirs, func(dir string) bool { return isWithin(mount.Source, dir) })
	}

	for _, status := range n.machine.running() {
		if spec, _ := n.machine.driver.Spec(status.ID); slices.ContainsFunc(spec.Mounts, isInSet) {
			users = append(users, spec)
		}
	}
	return users
}

func (n *directoryNode) results(set *skeinv1.DirectorySet) (results []*skeinv1.DirectoryResult) {
	for _, d := range set.GetDirectories() {
		results = append(results, &skeinv1.DirectoryResult{Name: d.GetName(), Problem: n.store.problem()})
	}
	return results
}

func (n *directoryNode) copy(set *skeinv1.DirectorySet) (directorySnapshot, error) {
	snapshot := directorySnapshot{}
	for _, d := range set.GetDirectories() {
		files, err := readTree(n.pathOf(d))
		if err != nil {
			return nil, err
		}
		snapshot[d.GetName()] = files
	}
	return snapshot, nil
}

// maxRequestAge is how much older than a revert a request of Sync may be.
const maxRequestAge = 10 * time.Second

func (n *directoryNode) Sync(_ context.Context, req *skeinv1.SyncDirectoriesRequest) (*skeinv1.SyncDirectoriesResponse, error) {
	if err := n.proc.enter(); err != nil {
		return nil, err
	}

	res := &skeinv1.SyncDirectoriesResponse{}
	for _, set := range req.GetBases() {
		res.Bases = append(res.Bases, &skeinv1.DirectoryBases{Namespace: set.GetNamespace(), Directories: n.results(set)})
	}

	d := n.store
	d.mu.Lock()
	defer d.mu.Unlock()
	maps.DeleteFunc(d.snapshots, func(id string, _ directorySnapshot) bool { return slices.Contains(req.GetDelete(), id) })
	maps.DeleteFunc(d.holds, func(request string, hold *directoryHold) bool {
		isAged := time.Since(hold.since) > maxRequestAge
		isForgotten := isAged && !slices.Contains(req.GetReverts(), request)
		return !hold.writing && (isForgotten || slices.Contains(req.GetFailedReverts(), request))
	})
	for _, id := range slices.Sorted(maps.Keys(d.snapshots)) {
		res.Snapshots = append(res.Snapshots, &skeinv1.StoredDirectorySnapshot{Id: id, Directories: slices.Sorted(maps.Keys(d.snapshots[id]))})
	}
	return res, nil
}

type awaitStep = func(context.Context, skeinv1.CaptureStep) error

func (n *directoryNode) Take(ctx context.Context, start *skeinv1.DirectorySnapshotStart, await awaitStep) (*skeinv1.TakenDirectories, error) {
	taken := &skeinv1.TakenDirectories{Directories: n.results(start.GetSet())}
	hasRoom := n.store.problem() == ""
	if start.GetId() == "" {
		return taken, n.work(ctx, readingDirectories, phaseTime)
	}

	n.shop.countDirectorySnapshot()
	if !start.GetJoint() {
		await = func(context.Context, skeinv1.CaptureStep) error { return nil }
	}
	if err := n.work(ctx, readingDirectories, n.store.drawReadTime()); err != nil {
		return nil, err
	}

	snapshot, err := n.capture(ctx, start, await)
	if err != nil || !hasRoom {
		return taken, err
	}
	if err := n.work(ctx, syncingSnapshot, phaseTime); err != nil {
		return nil, err
	}
	n.store.locked(func() { n.store.snapshots[start.GetId()] = snapshot })
	return taken, n.work(ctx, reportingSnapshot, phaseTime)
}

// capture copies the directories at one instant.
func (n *directoryNode) capture(ctx context.Context, start *skeinv1.DirectorySnapshotStart, await awaitStep) (snapshot directorySnapshot, _ error) {
	set := start.GetSet()
	if start.GetStopped() {
		if users := n.users(set); len(users) > 0 {
			n.shop.fail("rule 23: %s writes to a directory that is read without a freeze", users[0].Sandbox.Name)
		}
		return n.copy(set)
	}

	if err := await(ctx, skeinv1.CaptureStep_CAPTURE_STEP_READ); err != nil {
		return nil, err
	}
	if err := n.work(ctx, runningHooks, phaseTime); err != nil {
		return nil, err
	}
	if err := await(ctx, skeinv1.CaptureStep_CAPTURE_STEP_READY); err != nil {
		return nil, err
	}

	var pods []string
	for _, spec := range n.users(set) {
		pods = append(pods, spec.ID.Pod)
	}
	maxPause := time.Duration(start.GetMaxPauseMs()) * time.Millisecond
	err := n.machine.driver.Freeze(ctx, pods, maxPause, func(ctx context.Context) (err error) {
		if err := n.work(ctx, readingChanges, phaseTime); err != nil {
			return err
		}
		snapshot, err = n.copy(set)
		if err != nil {
			return err
		}
		return await(ctx, skeinv1.CaptureStep_CAPTURE_STEP_CUT)
	})
	return snapshot, err
}

var errSnapshotLost = errors.New("the node no longer has the snapshot")

func (n *directoryNode) PlanRevert(_ context.Context, req *skeinv1.DirectoryRevertRequest) (*skeinv1.PlanDirectoryRevertResponse, error) {
	if err := n.proc.enter(); err != nil {
		return nil, err
	}

	plan := &skeinv1.PlanDirectoryRevertResponse{}
	for _, d := range req.GetSet().GetDirectories() {
		changes := &skeinv1.DirectoryChanges{Name: d.GetName()}
		if n.store.snapshot(req.GetSnapshot())[d.GetName()] == nil {
			changes.Problem = errSnapshotLost.Error()
		}
		plan.Directories = append(plan.Directories, changes)
	}
	return plan, nil
}

func (n *directoryNode) PrepareRevert(ctx context.Context, req *skeinv1.DirectoryRevertRequest) (*skeinv1.PrepareDirectoryRevertResponse, error) {
	if err := n.proc.enter(); err != nil {
		return nil, err
	}
	if n.store.snapshot(req.GetSnapshot()) == nil {
		return nil, errSnapshotLost
	}

	set := req.GetSet()
	res := &skeinv1.PrepareDirectoryRevertResponse{SetAside: &skeinv1.TakenDirectories{Directories: n.results(set)}}
	if n.store.hold(req.GetRequest(), n.pathsOf(set)).saved {
		return res, nil
	}
	if err := n.work(ctx, holdingDirectories, phaseTime); err != nil { // a container may be starting
		return nil, err
	}

	for _, spec := range n.users(set) {
		res.Pods = append(res.Pods, spec.Sandbox.Namespace+"/"+spec.Sandbox.Name)
	}
	if len(res.GetPods()) > 0 {
		res.SetAside = nil
		return res, nil
	}
	return res, n.setAside(ctx, req)
}

func (n *directoryNode) setAside(ctx context.Context, req *skeinv1.DirectoryRevertRequest) error {
	if problem := n.store.problem(); problem != "" {
		return fmt.Errorf("cannot save the present state: %s", problem)
	}
	if err := n.work(ctx, settingAside, phaseTime); err != nil {
		return err
	}
	present, err := n.copy(req.GetSet())
	if err != nil {
		return err
	}

	n.store.locked(func() {
		if req.GetSetAside() != "" {
			n.store.snapshots[req.GetSetAside()] = present
		}
		if hold := n.store.holds[req.GetRequest()]; hold != nil { // the leader may have abandoned it
			hold.saved = true
		}
	})
	return n.work(ctx, reportingSetAside, phaseTime)
}

func (n *directoryNode) Revert(ctx context.Context, req *skeinv1.DirectoryRevertRequest) error {
	if err := n.proc.enter(); err != nil {
		return err
	}
	pending, err := n.store.beginWriting(req.GetRequest())
	if !pending {
		return err
	}
	n.shop.checkRevert(n, req)

	for _, d := range req.GetSet().GetDirectories() {
		files := n.store.snapshot(req.GetSnapshot())[d.GetName()]
		if files == nil {
			return errSnapshotLost
		}
		if err := n.rewrite(ctx, n.pathOf(d), files); err != nil {
			return err
		}
	}
	n.store.endWriting(req.GetRequest(), n.pathsOf(req.GetSet()))
	return n.work(ctx, reportingRevert, phaseTime)
}

// partialFile is in a directory while that is a mixture of two states.
const partialFile = "partly-reverted"

func (n *directoryNode) rewrite(ctx context.Context, dir string, files fstest.MapFS) error {
	n.shop.writeText(dir, partialFile, "yes")
	if err := n.work(ctx, writingFiles, 3*phaseTime); err != nil {
		return err
	}

	if err := os.RemoveAll(dir); err != nil {
		return err
	}
	return os.CopyFS(dir, files)
}

func (*directoryNode) List(context.Context, *skeinv1.DirectorySnapshotPath) (*skeinv1.SnapshotListing, error) {
	return nil, errors.ErrUnsupported
}

func (*directoryNode) Read(context.Context, *skeinv1.DirectorySnapshotPath, io.Writer) ([]string, error) {
	return nil, errors.ErrUnsupported
}
