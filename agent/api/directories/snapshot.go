package directories

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/directory"
	"github.com/skein-dev/skein/agent/object/projectop"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus"
	"github.com/skein-dev/skein/internal/project/inplace"
	"github.com/skein-dev/skein/internal/project/releaseplan"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// defaultTimeout applies to a request without one.
const defaultTimeout = time.Minute

func timeoutOf(milliseconds int64) time.Duration {
	return cmp.Or(time.Duration(max(0, milliseconds))*time.Millisecond, defaultTimeout)
}

// requestID returns the stored form of a client's ID, which may be empty. The ID of a snapshot is derived from
// it, so a user must not be able to choose that of a release or of another namespace.
func (t *Target) requestID(id string) string {
	if id == "" {
		id = t.server.Cfg.UID()
	}
	sum := sha256.Sum256([]byte(t.namespace + "/" + id))
	return hex.EncodeToString(sum[:16])
}

// checkIdle refuses a request while a trial or an undo has the project's data for itself.
func (t *Target) checkIdle() error {
	if op := projectop.Of(t.server.Cfg.Consensus.Store(), t.namespace); op.Running() {
		return refuse(op.Hint(), "%s; nothing was changed", op.Reason())
	}
	return nil
}

// Take takes a snapshot of the directories that the target's Pods write to.
func (t *Target) Take(ctx context.Context, req *skeinv1.TakeVolumeSnapshotRequest, send func(*skeinv1.TakeVolumeSnapshotResponse) error) error {
	controller, err := t.server.Controller()
	if err != nil {
		return err
	}
	usage, err := t.usage()
	if err != nil {
		return err
	}
	if err := t.checkTake(req.GetName(), usage); err != nil {
		return err
	}
	if err := send(&skeinv1.TakeVolumeSnapshotResponse{Progress: &skeinv1.AwaitResponse{Summary: "taking the snapshot"}}); err != nil {
		return err
	}

	timeout := timeoutOf(req.GetTimeoutMs())
	limited, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	names := usage.group(t.Name)
	snapshot, err := controller.TakeForUser(limited, t.namespace, names, req.GetName(), t.requestID(req.GetRequestId()))

	switch {
	case err == nil:
	case ctx.Err() != nil, errors.As(err, new(*store.Error)):
		return err
	case !t.server.Cfg.Consensus.IsLeader():
		return consensus.ErrNotLeader
	case limited.Err() != nil:
		return refuse("repeat the command with a longer --timeout", "the snapshot was not taken within %s", timeout.Round(time.Second))
	default:
		return refuse("", "the snapshot was not taken: %s", validText(store.Cause(err)))
	}

	if problem := problemOf(snapshot, t.Name); problem != "" {
		if err := controller.Delete(ctx, t.namespace, snapshot.ID); err != nil {
			return err
		}
		return refuse("", "%s gets no snapshot, because %s", t.label(t.Name), problem)
	}

	last := &skeinv1.TakeVolumeSnapshotResponse{Progress: &skeinv1.AwaitResponse{Done: true}, Name: snapshot.Name}
	last.Claims, last.Directories = covered(snapshot)
	last.Warnings = append(memberWarnings(snapshot), t.mirroredWarnings(usage.beside(names))...)
	return send(last)
}

func (t *Target) checkTake(name string, u *usage) error {
	if name != "" && len(validation.IsDNS1123Label(name)) > 0 {
		return refuse(`use at most 63 lower-case letters, digits and dashes, such as "before-migration"`, "%q is not a valid name for a snapshot", name)
	}
	if !t.mayWrite(u, t.Name) {
		return refuse("", "%s gets no snapshot, because namespace %s keeps no data there", t.label(t.Name), t.namespace)
	}
	return t.checkIdle()
}

// mayWrite reports whether the namespace writes to a directory, or will once its project is up again.
func (t *Target) mayWrite(u *usage, name string) bool {
	if isClaim(name) || u.writes(name) {
		return true
	}
	return t.placed != nil && t.placed.Spec.Allows(inplace.Path{Path: name})
}

// problemOf returns why a snapshot lacks a directory on one of its nodes, or "".
func problemOf(snapshot *directory.Snapshot, name string) string {
	for _, m := range snapshot.Named(name) {
		if m.Problem != "" {
			return m.Problem
		}
	}
	return ""
}

// covered returns the claims and the labels of the host paths that a snapshot has.
func covered(snapshot *directory.Snapshot) (claims, paths []string) {
	for _, m := range snapshot.Saved() {
		if isClaim(m.Name) {
			claims = append(claims, m.Name)
		} else {
			paths = append(paths, m.Label)
		}
	}
	return sorted(claims), sorted(paths)
}

func memberWarnings(snapshot *directory.Snapshot) (warnings []string) {
	for _, m := range snapshot.Members {
		label := releaseplan.Quote(m.Label)
		switch {
		case m.Problem != "" && !m.Quiet:
			warnings = append(warnings, "the snapshot leaves out "+label+", because "+m.Problem)
		case m.Shared:
			warnings = append(warnings, "another project writes to "+label+", so its snapshot can be read, but not reverted to")
		}
	}
	return warnings
}

func (t *Target) mirroredWarnings(names []string) (warnings []string) {
	for _, claim := range t.mirrored(names) {
		warnings = append(warnings, LeftOutWarning(t.namespace, claim, "is mirrored"))
	}
	return warnings
}

// LeftOutWarning names a claim or a host path that needs a snapshot of its own. reason follows "it".
func LeftOutWarning(namespace, name, reason string) string {
	return fmt.Sprintf(`the snapshot leaves out %s, which the same Pods use, because it %s; for a snapshot of its own, run "%s"`,
		releaseplan.DirectoryName(name), reason, inplace.SnapshotCommand(namespace, name))
}

// mirrored returns the names that are those of mirrored claims.
func (t *Target) mirrored(names []string) []string {
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool {
		pv := t.server.VolumeOf(t.namespace, name)
		return pv == nil || !storage.IsManaged(pv) || !storage.OwnershipOf(pv).Mirrored
	})
}

// Snapshots describes the snapshots of the target as a directory, oldest first. It may be mirrored by now.
func (t *Target) Snapshots() (list []*skeinv1.VolumeSnapshotInfo) {
	for _, snapshot := range t.state.Ready() {
		members := slices.Concat(snapshot.Named(t.Name), snapshot.Named(t.formerPath))
		wasUnused := !slices.ContainsFunc(members, func(m directory.Member) bool { return !m.Quiet })
		if !wasUnused {
			list = append(list, t.server.Describe(&snapshot, members))
		}
	}
	return list
}

// Describe describes a snapshot of one directory, whose members are given.
func (s *Server) Describe(snapshot *directory.Snapshot, members []directory.Member) *skeinv1.VolumeSnapshotInfo {
	info := &skeinv1.VolumeSnapshotInfo{Name: snapshot.Name, At: snapshot.At.Unix(), Reason: string(snapshot.Reason), Unavailable: true}
	info.Claims, info.Directories = covered(snapshot)
	if !snapshot.Expires.IsZero() {
		info.Expires = snapshot.Expires.Unix()
		info.KeptAs = string(snapshot.KeptAs)
	}

	for _, m := range members {
		if m.Problem != "" {
			info.Problem = m.Problem
			continue
		}

		info.Nodes = append(info.Nodes, m.Node)
		info.Bytes = max(info.GetBytes(), m.Bytes)
		info.Measured = true
		if backend.UnreadyStatus(s.Cfg.Consensus.Store(), m.Node) == "" {
			info.Unavailable = false
		}
	}
	return info
}

// Delete deletes the snapshot with all its directories.
func (t *Target) Delete(ctx context.Context) (*skeinv1.DeleteVolumeSnapshotResponse, error) {
	controller, err := t.server.Controller()
	if err != nil {
		return nil, err
	}
	snapshot, err := t.snapshot()
	if err != nil {
		return nil, err
	}
	if err := t.checkUnneeded(snapshot); err != nil {
		return nil, err
	}
	if err := controller.Delete(ctx, t.namespace, snapshot.ID); err != nil {
		return nil, err
	}

	out := &skeinv1.DeleteVolumeSnapshotResponse{}
	for _, m := range snapshot.Members { // also those that it has lost
		switch {
		case m.Quiet && m.Name != t.Name:
		case isClaim(m.Name):
			out.Claims = sorted(append(out.GetClaims(), m.Name))
		default:
			out.Directories = sorted(append(out.GetDirectories(), m.Label))
		}
	}
	return out, nil
}

// checkUnneeded refuses a snapshot to which a trial or an undo may return. The controller protects those of
// a revert.
func (t *Target) checkUnneeded(snapshot *directory.Snapshot) error {
	rows := t.server.Cfg.Consensus.Store()
	h, err := object.ReadHistory(rows, object.ProjectHistoryKey(t.namespace))
	if err != nil {
		return err
	}

	undoNeeds := h.Undo != nil && h.Undo.RevertsDirectories() && h.Undo.Directories.Snapshot == snapshot.ID
	if undoNeeds || projectop.TrialOf(rows, t.namespace).Needs(snapshot.Snapshot) {
		op := cmp.Or(projectop.Of(rows, t.namespace), &projectop.Operation{Project: t.namespace})
		return refuse(op.Hint(), "%s, and needs snapshot %s", op.Reason(), snapshot.Name)
	}
	return nil
}

// SnapshotID returns the ID of the snapshot.
func (t *Target) SnapshotID() (string, error) {
	snapshot, err := t.snapshot()
	if err != nil {
		return "", err
	}
	return snapshot.ID, nil
}

// Keep removes the expiry of a snapshot of the namespace's directories, and adds those to out. It does nothing
// if the snapshot no longer exists.
func (t *Target) Keep(ctx context.Context, id string, out *skeinv1.KeepVolumeSnapshotResponse) error {
	snapshot := t.state.Snapshot(id)
	if snapshot == nil {
		return nil
	}
	controller, err := t.server.Controller()
	if err != nil {
		return err
	}
	if err := controller.Keep(ctx, t.namespace, id); err != nil {
		return err
	}

	claims, paths := covered(snapshot)
	out.Claims = sorted(append(out.GetClaims(), claims...))
	out.Directories = paths
	return nil
}
