package clusterbackups

import (
	"context"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/projectop"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/internal/backup/backupsource"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A backup and a trial do not exclude each other. The backup has the objects from before the trial, and
// decides for each consistency group, just before it reads it, where the matching data is.

// withoutTrials returns rows with the objects from before the active trials. It lists in inv the projects
// whose earlier state cannot be read, and leaves their objects as they are.
func (s *Server) withoutTrials(inv *inventory, rows rowList) (rowList, error) {
	tried, err := rows.triedProjects()
	if err != nil {
		return nil, err
	}

	for _, h := range tried {
		if h.Trial.In(release.TrialRepeating) {
			inv.warnOfSecondRun(h)
		}
		if !h.Trial.Active() || h.Trial.Repeated() {
			inv.includedTrials[h.Namespace] = h.Trial.ID
			continue
		}
		if !hasStarted(h.Trial) {
			continue
		}

		_, hasSnapshots := s.trialSnapshots(h)
		hasData := hasSnapshots || h.Trial.Undone
		accepted, err := s.beforeTrial(rows, h)
		if err != nil || !hasData {
			inv.includedTrials[h.Namespace] = h.Trial.ID
			inv.irreversible = append(inv.irreversible, projectop.TrialOf(rows, h.Namespace))
			continue
		}
		rows = accepted
		inv.warn("project %s is in a trial, so the backup has %s with its data", h.Namespace, h.Label(h.Trial.Previous))
	}
	return rows, nil
}

func (inv *inventory) warnOfSecondRun(h *release.History) {
	inv.warn("project %s is in the second run of %s, so its data may be partly migrated", h.Namespace, h.Label(h.Trial.Number))

	isUnwritten := func(f release.File) bool { return f.State == release.FilePending || f.InFlight() }
	if h.Run != nil && slices.ContainsFunc(h.Run.Files, isUnwritten) {
		inv.warn("project %s does not have all local files of that release yet; after a restore, apply the project again", h.Namespace)
	}
}

// trialSnapshots returns the IDs of a trial's snapshots by claim, if the volumes' nodes can read them all.
func (s *Server) trialSnapshots(h *release.History) (ids map[string]string, ok bool) {
	store := s.Cfg.Consensus.Store()
	data := trialData(h)
	if h.Trial.Overlay != nil && len(data.In(storage.ClaimSaved)) == 0 {
		return nil, true
	}
	if data == nil || object.DataKeptUntil(store, h.Namespace, &release.Data{Claims: data.Claims}).IsZero() {
		return nil, false
	}

	ids = map[string]string{}
	for _, claim := range data.In(storage.ClaimSaved) {
		if s.snapshotOnPrimary(&claim) == nil {
			return nil, false
		}
		ids[claim.Claim] = claim.Snapshot
	}
	return ids, true
}

// trialData returns the data from before a History's trial, or nil.
func trialData(h *release.History) *release.Data {
	if previous := h.Numbered(h.Trial.Previous); previous != nil {
		return previous.Data
	}
	return nil
}

// snapshotOnPrimary returns the snapshot of a claim if its volume's node has it. claim may be nil.
func (s *Server) snapshotOnPrimary(claim *storage.ReleaseClaim) *storage.Snapshot {
	if claim == nil {
		return nil
	}
	mirror := object.MirrorOf(s.Cfg.Consensus.Store(), claim.Volume)
	if mirror == nil {
		return nil
	}
	snapshot := mirror.Snapshot(claim.Snapshot)
	if snapshot == nil || !slices.Contains(snapshot.Nodes, mirror.PrimaryNode()) {
		return nil
	}
	return snapshot
}

// A groupRead selects the data of a consistency group that matches the objects of a backup.
type groupRead struct {
	backupsource.Group
	empty bool // the claim had no data before the trial
	// check returns an error if the result may have the writes of a trial.
	check func(*skeinv1.SavedVolume) error
}

// planRead returns how to read the group of a claim. It passes the reason for a wait to notify.
func (s *Server) planRead(ctx context.Context, inv *inventory, claim *corev1.PersistentVolumeClaim, notify func(string) error) (*groupRead, error) {
	h, err := s.awaitTrialSnapshot(ctx, claim, notify)
	if err != nil {
		return nil, err
	}

	read := &groupRead{Group: backupsource.Group{Namespace: claim.Namespace, Claim: claim.Name}}
	if !inv.precedes(h) {
		read.check = func(saved *skeinv1.SavedVolume) error { return s.checkBeforeTrial(h, read.Group, saved) }
		return read, nil
	}

	snapshots, ok := s.trialSnapshots(h)
	if !ok {
		return nil, refuse("try again", "a trial has changed the data during the backup, and its snapshot cannot be read")
	}
	wasEmpty := func(name string) bool {
		saved := trialData(h).Claim(name)
		return saved != nil && saved.State == storage.ClaimEmpty
	}

	read.check = func(*skeinv1.SavedVolume) error { return s.checkNotRepeated(claim) }
	read.empty = wasEmpty(claim.Name)
	read.Members = map[string]string{}
	for _, other := range inv.claims {
		readAlike := (snapshots[other.Name] == "") == (snapshots[claim.Name] == "")
		pending := other.Namespace == claim.Namespace && !inv.saved[object.KeyOf(other)]
		if pending && readAlike && !wasEmpty(other.Name) {
			read.Members[other.Name] = snapshots[other.Name]
		}
	}
	return read, nil
}

// checkNotRepeated returns an error if the second run of a trial may have changed a claim without a snapshot.
func (s *Server) checkNotRepeated(claim *corev1.PersistentVolumeClaim) error {
	h, err := object.ReadHistory(s.Cfg.Consensus.Store(), object.ProjectHistoryKey(claim.Namespace))
	if err != nil || !h.Trial.Repeated() {
		return err
	}

	saved := trialData(h).Claim(claim.Name)
	isDirectory := saved != nil && saved.State == storage.ClaimNotMirrored
	isNewlyMounted := saved == nil && h.Trial.Overlay.HasClaim(claim.Name)
	if isDirectory || isNewlyMounted {
		return refuse("try again", "a trial has changed the data during the backup")
	}
	return nil
}

// precedes reports whether a project's volumes have the writes of a trial whose objects the backup lacks.
func (inv *inventory) precedes(h *release.History) bool {
	if !hasStarted(h.Trial) || h.Trial.Undone {
		return false
	}
	id, ok := inv.includedTrials[h.Namespace]
	return !ok || id != h.Trial.ID
}

// awaitTrialSnapshot returns the History of a claim's project. If a trial is stopping the services, it
// first waits for the snapshot that follows.
func (s *Server) awaitTrialSnapshot(ctx context.Context, claim *corev1.PersistentVolumeClaim, notify func(string) error) (h *release.History, readErr error) {
	store := s.Cfg.Consensus.Store()
	stopping := func() *projectop.Operation {
		h, readErr = object.ReadHistory(store, object.ProjectHistoryKey(claim.Namespace))
		if readErr != nil || !h.Trial.In(release.TrialHolding, release.TrialStopping, release.TrialClosing, release.TrialSaving) {
			return nil
		}
		return projectop.TrialOfClaim(store, claim.Namespace, claim.Name)
	}

	if err := s.AwaitTrial(ctx, stopping, notify); err != nil {
		return nil, err
	}
	return h, readErr
}

// checkBeforeTrial returns an error if a trial has started its version since before was read, and the
// saved data is newer than that trial's snapshot. A slow hook can cause that.
func (s *Server) checkBeforeTrial(before *release.History, group backupsource.Group, saved *skeinv1.SavedVolume) error {
	h, err := object.ReadHistory(s.Cfg.Consensus.Store(), object.ProjectHistoryKey(group.Namespace))
	if err != nil || !hasStarted(h.Trial) {
		return err
	}
	if hasStarted(before.Trial) && before.Trial.ID == h.Trial.ID {
		return nil
	}

	for _, name := range savedClaims(group, saved) {
		limit := h.Trial.Paused
		if snapshot := s.snapshotOnPrimary(trialData(h).Claim(name)); snapshot != nil {
			limit = snapshot.At // from the same clock as the backup's time
		}
		rewritten := h.Trial.Repeated() && h.Trial.Overlay.HasClaim(name)
		changed := rewritten || slices.Contains(h.Trial.Claims, name)
		if changed && saved.GetMomentUnixMs() > limit.UnixMilli() {
			return refuse("try again", "a trial has changed the data during the backup")
		}
	}
	return nil
}

// handleIrreversible decides about the projects whose state from before their trial cannot be read.
func (inv *inventory) handleIrreversible(namespace string) error {
	for _, trial := range inv.irreversible {
		reason := trial.Reason() + ", and its earlier state cannot be read"
		if namespace != "" {
			return refuse(trial.Hint(), "%s", reason)
		}
		inv.withhold(&skeinv1.ExportMissing{Namespace: trial.Project, Reason: reason, Hint: trial.Hint()})
	}
	return nil
}

// withhold removes a namespace from a backup. It lists the claims as missing, so that retention keeps
// the last backup that has them.
func (inv *inventory) withhold(missing *skeinv1.ExportMissing) {
	namespace := missing.GetNamespace()
	inv.withheldProjects[namespace] = missing
	for _, claim := range inv.claims {
		if claim.Namespace == namespace {
			missing.Claims = append(missing.Claims, claim.Name)
		}
	}
	if len(missing.GetClaims()) > 0 {
		inv.withheld = append(inv.withheld, missing)
	}

	inv.claims = slices.DeleteFunc(inv.claims, func(claim *corev1.PersistentVolumeClaim) bool { return claim.Namespace == namespace })
	inv.objects = slices.DeleteFunc(inv.objects, func(obj object.Object) bool {
		_, isClaim := obj.(*corev1.PersistentVolumeClaim)
		isListed := isClaim && slices.Contains(missing.GetClaims(), obj.GetName())
		return obj.GetNamespace() == namespace && !isListed
	})
	inv.warn("namespace %s is not in the backup, because %s", namespace, missing.GetReason())
}
