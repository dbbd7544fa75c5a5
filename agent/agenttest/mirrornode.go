package agenttest

import (
	"context"
	"crypto/rand"
	"maps"
	"os"
	"reflect"
	"slices"
	"sync"
	"time"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/volume/mirror"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/signals/notify"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const (
	mirrorPoll           = 50 * time.Millisecond // while a node waits for its Pods or the leader
	mirrorReportInterval = 2 * time.Second
	mirrorIdleInterval   = 30 * time.Second // between the reports of a node without copies
	mirrorDiskSize       = 100 << 30
)

// A mirrorNode replaces the mirror.Supervisor of one agent. It speaks the same protocol with the
// real leader, and keeps its copies in the cluster's mirrorSet.
type mirrorNode struct {
	cfg   mirror.Config
	proc  *process
	set   *mirrorSet
	wake  notify.Signal
	tasks sync.WaitGroup

	// These fields are guarded by set.mu, and are keyed by volume ID.
	assigned map[string]storage.NodeMirror
	progress map[string]*mirrorProgress

	// These fields belong to Run.
	lastReport []storage.MirrorCopy
	nextReport time.Time
}

// mirrorProgress is the state of the leader's requests to a primary. A new agent starts without it.
type mirrorProgress struct {
	mounted    bool
	released   time.Time
	conversion storage.ConversionProgress
	cutting    string // the ID of the latest cut that has begun
	cut        storage.Outcome
	revert     storage.Outcome
}

func newMirrorNode(cfg mirror.Config, proc *process) *mirrorNode {
	return &mirrorNode{
		cfg:      cfg,
		proc:     proc,
		set:      proc.machine.cluster.mirrors,
		wake:     notify.New(),
		progress: map[string]*mirrorProgress{},
	}
}

// locked calls change with the set's mutex held, unless the agent is dead.
func (n *mirrorNode) locked(change func()) {
	if n.proc.enter() != nil {
		return
	}
	n.set.mu.Lock()
	defer n.set.mu.Unlock()
	change()
}

// Ready implements node.Mirrors.
func (n *mirrorNode) Ready(id string) error {
	n.set.mu.Lock()
	defer n.set.mu.Unlock()
	_, err := n.set.mounted(n.cfg.Name, id)
	return err
}

// Fence implements node.Mirrors. The lease is ideal: it kills the Pod when another epoch starts.
func (n *mirrorNode) Fence(_ context.Context, pod string, ids []string) error {
	n.set.mu.Lock()
	defer n.set.mu.Unlock()

	machine := n.proc.machine
	for _, id := range ids {
		v, err := n.set.mounted(n.cfg.Name, id)
		if err != nil {
			return err
		}
		v.fenced[pod] = func() { machine.killPod(pod) }
	}
	return nil
}

func (m *Machine) killPod(pod string) {
	m.erasing.Lock()
	defer m.erasing.Unlock()
	for _, status := range m.running(pod) {
		m.driver.Exit(status.ID, 137)
	}
}

// WaitedForRoom implements node.Mirrors. The model's writes never wait.
func (*mirrorNode) WaitedForRoom(string, time.Time) bool { return false }

// Resume implements node.Mirrors. The model does not unmount volumes at a shutdown.
func (*mirrorNode) Resume() {}

// Run follows the node's assignment until ctx is done.
func (n *mirrorNode) Run(ctx context.Context) error {
	defer n.tasks.Wait()
	select {
	case <-ctx.Done():
		return nil
	case <-n.cfg.Synced:
	}

	watch := n.cfg.Store.Changed(state.Selector{Kind: object.KindVolumeAssignment})
	defer watch.Close()
	n.locked(func() {
		n.set.wake[n.cfg.Name] = n.wake
		n.set.wakeAll()
	})

	for {
		assignment, err := object.VolumeAssignmentOf(n.cfg.Store, n.cfg.Name)
		if err != nil {
			return err
		}
		waiting := n.sync(ctx, assignment.Mirrors)
		n.report(ctx)

		delay := time.Until(n.nextReport)
		if waiting {
			delay = mirrorPoll
		}
		select {
		case <-ctx.Done():
			return nil
		case <-watch.C():
		case <-n.wake.C():
		case <-time.After(delay):
		}
	}
}

// sync carries out an assignment. It reports whether it must be called again soon.
func (n *mirrorNode) sync(ctx context.Context, assigned map[string]storage.NodeMirror) (waiting bool) {
	n.locked(func() {
		n.assigned = assigned
		for id, entry := range assigned {
			n.syncCopy(id, entry)
		}
	})

	for id, entry := range assigned {
		if entry.Remove || entry.Record.PrimaryNode() != n.cfg.Name {
			continue
		}
		proposed := n.propose(ctx, id)
		awaitsPods := n.syncMount(ctx, id, entry)
		waiting = waiting || proposed || awaitsPods
	}

	n.locked(func() { n.startCuts(ctx) })
	return waiting
}

// syncCopy creates, updates or removes this node's copy. The caller holds set.mu.
func (n *mirrorNode) syncCopy(id string, entry storage.NodeMirror) {
	if entry.Remove {
		n.removeCopy(id)
		return
	}

	v := n.set.volumes[id]
	if v == nil {
		v = &mirroredVolume{dir: n.set.dir(id), claim: entry.Claim, copies: map[string]*mirrorCopy{}}
		n.set.volumes[id] = v
	}
	if n.progress[id] == nil {
		n.progress[id] = &mirrorProgress{}
	}

	local := v.copies[n.cfg.Name]
	if local == nil || local.record.On(n.cfg.Name).Image != entry.Record.On(n.cfg.Name).Image {
		v.copies[n.cfg.Name] = &mirrorCopy{blank: true}
		n.set.wakeAll()
	}
	if local != nil && local.resyncPaused && !entry.SafeResync {
		local.resyncPaused = false
		n.set.wakeAll()
	}
	n.storeRecord(id, entry.Record)
	n.set.receiveSnapshots(v, n.cfg.Name)
}

// removeCopy discards this node's copy. The caller holds set.mu.
func (n *mirrorNode) removeCopy(id string) {
	v := n.set.volumes[id]
	if v == nil {
		return
	}
	delete(v.copies, n.cfg.Name)
	if v.server == n.cfg.Name {
		v.server = ""
	}
}

// storeRecord starts or ends this node's epoch according to a record. The caller holds set.mu.
func (n *mirrorNode) storeRecord(id string, record mirrorstate.Record) {
	v := n.set.volumes[id]
	local := v.copies[n.cfg.Name]
	if !record.After(local.record) {
		return
	}
	local.restored = local.restored && record.Epoch == local.record.Epoch
	local.record = record
	local.blank = local.blank && !record.On(n.cfg.Name).InSync

	started := local.term != "" && record.Term == local.term
	switch {
	case started && record.Epoch > v.epoch:
		n.endEpoch(v)
		v.server = n.cfg.Name
		v.epoch = record.Epoch
		n.progress[id] = &mirrorProgress{}
	case !started && v.server == n.cfg.Name:
		n.endEpoch(v)
		local.term = ""
	}
}

// endEpoch stops all I/O on a volume. The caller holds set.mu.
func (n *mirrorNode) endEpoch(v *mirroredVolume) {
	for _, kill := range v.fenced {
		n.tasks.Go(kill)
	}
	v.fenced = map[string]func(){}
	v.server = ""
	v.released = true
	v.pausedUntil = time.Time{}
}

// propose asks the leader to correct the record of a primary. It reports whether that was needed.
func (n *mirrorNode) propose(ctx context.Context, id string) (needed bool) {
	var proposal mirrorstate.Proposal
	n.locked(func() { proposal, needed = n.proposal(n.set.volumes[id]) })
	if !needed {
		return false
	}

	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	_, leader := n.cfg.Leader()
	res, err := leader.ProposeMirror(ctx, storage.MirrorProposalMessage(id, proposal))
	if err == nil {
		n.locked(func() { n.storeRecord(id, storage.MirrorRecordOf(res.GetRecord())) })
	}
	return true
}

// proposal returns the desired record, in which all running copies are in sync. The caller holds
// set.mu.
func (n *mirrorNode) proposal(v *mirroredVolume) (p mirrorstate.Proposal, differs bool) {
	local := v.copies[n.cfg.Name]
	record := local.record
	if record.PrimaryNode() != n.cfg.Name || local.restored {
		return p, false
	}
	if local.term == "" {
		local.term = rand.Text()
	}

	p = mirrorstate.Proposal{Generation: record.Generation, Revision: record.Revision, Term: local.term, Formatted: v.formatted}
	for _, member := range record.Members {
		other := v.copies[member.Node]
		exists := other != nil && other.record.On(member.Node).Image == member.Image
		if exists && other.resyncPaused {
			continue
		}

		mayFollow := exists || !v.formatted
		if mayFollow && n.set.isUp(member.Node) {
			p.InSync = append(p.InSync, member.Image)
		}
	}
	return p, p.Term != record.Term || p.Formatted != record.Formatted || !slices.Equal(p.InSync, record.InSync())
}

// syncMount mounts, releases, reverts or converts a volume. It reports whether it waits for Pods.
func (n *mirrorNode) syncMount(ctx context.Context, id string, entry storage.NodeMirror) (waiting bool) {
	if !entry.Release.IsZero() || entry.Conversion.Stopping {
		used, err := n.cfg.Pods.VolumeUsed(ctx, id)
		if used || err != nil {
			return true
		}
	}

	changed := false
	n.locked(func() {
		v := n.set.volumes[id]
		if v.server != n.cfg.Name {
			return
		}

		progress := n.progress[id]
		v.released = !entry.Release.IsZero()
		changed = progress.mounted == v.released
		progress.mounted = !v.released
		progress.released = entry.Release
		progress.conversion = n.convert(id, entry.Conversion)
		n.revert(id, entry)
	})
	if changed {
		n.cfg.Pods.VolumeChanged(id)
	}
	return false
}

// revert carries out the revert that entry requests, if any. The caller holds set.mu.
func (n *mirrorNode) revert(id string, entry storage.NodeMirror) {
	v := n.set.volumes[id]
	progress := n.progress[id]
	request := entry.Revert

	switch {
	case request.Attempt == "":
		progress.revert = storage.Outcome{}
	case request.Check:
		progress.revert = storage.Outcome{ID: request.Attempt} // the model has no damage
	case v.released && entry.Record.Epoch == v.epoch && progress.revert.ID != request.Attempt:
		err := v.revert(request.Target)
		progress.revert = storage.Outcome{ID: request.Attempt, Problem: errorText(err)}
		n.proc.machine.cluster.trace.add("DATA", "%s reverted %s to the writes %s", n.cfg.Name, v.claim, v.writes)
	}
}

// convert turns a directory into a mirrored volume. The caller holds set.mu.
func (n *mirrorNode) convert(id string, request storage.NodeConversion) storage.ConversionProgress {
	v := n.set.volumes[id]
	directories := n.proc.machine.volumes
	switch request.To {
	case storage.ToMirrored:
	case storage.ToDirectory:
		return storage.ConversionProgress{Since: request.Since, Problem: "not supported by the model"}
	default:
		directories.Discard(id)
		return storage.ConversionProgress{}
	}

	if !v.formatted {
		v.formatted = true
		n.wake.Notify()
	}
	v.writes, _ = directories.Has(id)
	err := os.MkdirAll(v.dir, 0o700)

	ready := v.copies[n.cfg.Name].record.Formatted
	return storage.ConversionProgress{Since: request.Since, Ready: ready, Done: ready && request.Stopping, Problem: errorText(err)}
}

// report sends a report if one is due or the copies have changed, and removes what the leader no
// longer needs.
func (n *mirrorNode) report(ctx context.Context) {
	var copies []storage.MirrorCopy
	n.locked(func() { copies = n.describe() })
	if time.Now().Before(n.nextReport) && reflect.DeepEqual(copies, n.lastReport) {
		return
	}
	n.lastReport = copies
	n.nextReport = time.Now().Add(mirrorReportInterval)

	disk := &skeinv1.DiskSpace{SizeBytes: mirrorDiskSize, FreeBytes: mirrorDiskSize - n.set.diskUsed.Load()}
	if sizes := n.set.imageBytes.Load(); sizes != nil {
		disk.ImageBytes = *sizes
	}
	req := &skeinv1.ReportMirrorsRequest{Disk: disk}
	for _, c := range copies {
		req.Copies = append(req.Copies, c.Message())
	}
	ctx, cancel := context.WithTimeout(ctx, mirrorReportInterval)
	defer cancel()
	_, leader := n.cfg.Leader()
	res, err := leader.ReportMirrors(ctx, req)
	if err != nil {
		return
	}

	if len(copies) == 0 {
		n.nextReport = time.Now().Add(mirrorIdleInterval)
	}
	n.locked(func() { n.cleanUp(res) })
}

// cleanUp deletes snapshots and copies. The caller holds set.mu.
func (n *mirrorNode) cleanUp(res *skeinv1.ReportMirrorsResponse) {
	for _, ref := range res.GetDeleteSnapshots() {
		n.set.volumes[ref.GetVolume()].copies[n.cfg.Name].deleteSnapshot(ref.GetId())
		n.wake.Notify()
	}
	for _, id := range res.GetUnneeded() {
		if _, assigned := n.assigned[id]; !assigned {
			n.removeCopy(id)
		}
	}
}

// describe returns the reports on this node's copies. The caller holds set.mu.
func (n *mirrorNode) describe() (copies []storage.MirrorCopy) {
	for _, id := range slices.Sorted(maps.Keys(n.set.volumes)) {
		v := n.set.volumes[id]
		local := v.copies[n.cfg.Name]
		if local == nil {
			continue
		}

		report := storage.MirrorCopy{Volume: id, Image: local.record.On(n.cfg.Name).Image}
		report.Record = local.record
		report.Blank = local.blank
		report.Restored = local.restored
		report.ResyncPaused = local.resyncPaused
		report.Snapshots.Known = true
		for _, snapshot := range local.snapshots {
			report.Snapshots.List = append(report.Snapshots.List, snapshot.Snapshot)
		}

		if progress := n.progress[id]; progress != nil && v.server == n.cfg.Name {
			report.Epoch = v.epoch
			report.Growth.FileSystemSize = local.record.Size
			report.Released = progress.released
			report.Conversion = progress.conversion
			report.Cut = progress.cut
			report.Revert = progress.revert
		}
		copies = append(copies, report)
	}
	return copies
}
