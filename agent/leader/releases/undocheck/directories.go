package undocheck

import (
	"cmp"
	"context"
	"slices"

	"github.com/skein-dev/skein/agent/leader/directories"
	"github.com/skein-dev/skein/agent/leader/releases/history"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/directory"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/object/storage"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Directories compares host paths and directory volumes with their snapshots.
type Directories interface {
	Enabled() bool
	Obstacles(namespace, id string, names []string) (map[string]string, error)
	PlanRevert(ctx context.Context, namespace, id string, names []string) ([]*skeinv1.DirectoryChanges, error)
}

// A directoryChoice divides the directories of a target by whether they can return.
type directoryChoice struct {
	snapshot *directory.Snapshot // may be nil
	names    []string            // can return, according to the records
	kept     map[string]string   // why the others cannot, by name
}

// wasUnused reports whether a directory had no data to save, or the user has excluded it.
func (d *directoryChoice) wasUnused(name string) bool {
	return slices.ContainsFunc(d.snapshot.Named(name), func(m directory.Member) bool { return m.Quiet })
}

// chooseDirectories reads the records of a target's directories. It calls no node.
func (c *Checker) chooseDirectories(h *history.Copy, t *target, req Request) (*directoryChoice, error) {
	choice := &directoryChoice{kept: map[string]string{}}
	if !h.IsProject() || !req.GetAllowDirectories() || !c.directories.Enabled() {
		return choice, nil
	}

	names := directories.Writable(c.term.Store, h.Namespace, t.saved...)
	var record *release.DirectoryData
	if t.data != nil {
		record = t.data.Directories
	}
	if record == nil || record.State != storage.ClaimSaved {
		for _, name := range names {
			choice.kept[name] = whyNoSnapshot(h, t, record)
		}
		return choice, nil
	}

	if t.data.SetAside { // as for claims, the undo of an undo returns all that was set aside
		names = slices.Concat(names, record.Names)
		slices.Sort(names)
		names = slices.Compact(names)
	}
	obstacles, err := c.directories.Obstacles(h.Namespace, record.Snapshot, names)
	if err != nil {
		return nil, err
	}

	choice.snapshot = object.DirectorySnapshot(c.term.Store, h.Namespace, record.Snapshot)
	choice.kept = obstacles
	choice.names = slices.DeleteFunc(names, func(name string) bool { return obstacles[name] != "" })
	return choice, nil
}

// whyNoSnapshot explains a record that has no snapshot. record may be nil.
func whyNoSnapshot(h *history.Copy, t *target, record *release.DirectoryData) string {
	if record != nil {
		return "its snapshot failed: " + record.Problem
	}
	if t.data != nil && t.data.SetAside {
		return "the undo of " + h.Label(t.undo.To) + " did not change it"
	}
	return "it has no snapshot with the data of " + h.Label(t.undo.To) + "; only a release that changes an image or runs a migration takes one"
}

// planDirectories has the nodes compare the chosen directories with their snapshot, and adds the result to
// the intent and to out.
func (c *Checker) planDirectories(ctx context.Context, h *history.Copy, t *target, req Request, out *skeinv1.UndoPlan) error {
	choice := t.directories
	if len(choice.names) == 0 {
		return nil
	}

	// The nodes check a confirmed plan when they prepare its revert.
	changes := req.GetConfirmed().GetDirectories()
	if req.GetConfirmed() == nil {
		var err error
		changes, err = c.directories.PlanRevert(ctx, h.Namespace, choice.snapshot.ID, choice.names)
		if err != nil {
			return err
		}
	}

	for _, d := range changes {
		switch {
		case d.GetShared():
			choice.kept[d.GetName()] = d.GetProblem()
		case d.GetProblem() != "":
			return history.Refuse("remove the cause, or "+codeOnlyHint(h, t), "%s cannot return to %s: %s", d.GetLabel(), h.Label(t.undo.To), d.GetProblem())
		}
	}

	var names []string
	for _, d := range changes {
		if slices.Contains(choice.names, d.GetName()) && choice.kept[d.GetName()] == "" {
			names = append(names, d.GetName())
			out.Directories = append(out.Directories, d)
			out.Bytes += d.GetBytes()
		}
	}
	for _, name := range choice.names {
		if !slices.Contains(names, name) && !directory.IsHostPath(name) {
			return history.Refuse("run the command again", "%s has changed meanwhile", h.Subject())
		}
	}

	if len(names) > 0 {
		t.undo.Directories = &release.UndoDirectories{Snapshot: choice.snapshot.ID, Names: slices.Compact(names)}
		out.SnapshotAt = cmp.Or(out.GetSnapshotAt(), choice.snapshot.At.Unix())
	}
	return nil
}

// refuseNoData returns the error for a target of which no data can return.
func (c *Checker) refuseNoData(h *history.Copy, t *target) error {
	label := h.Label(t.undo.To)
	for _, name := range directories.Writable(c.term.Store, h.Namespace, t.saved...) {
		if reason := t.directories.kept[name]; reason != "" && !t.directories.wasUnused(name) {
			return history.Refuse(c.otherDataHint(h, t, name), "%s cannot return to %s: %s", name, label, reason)
		}
	}

	where := "a mirrored volume"
	if h.IsProject() && c.directories.Enabled() {
		where = "a snapshot"
	}
	return history.Refuse(codeOnlyHint(h, t), "%s of %s has no data in %s", label, h.Subject(), where)
}

// checkNotConverted returns an error if the target's snapshot has the host path that a claim has replaced.
func (c *Checker) checkNotConverted(h *history.Copy, t *target, claim string) error {
	placed, err := object.PlacementOf(c.term.Store, h.Namespace)
	if err != nil || placed == nil {
		return err
	}
	v, converted := placed.Status.VolumeIn(claim)
	if !converted {
		return nil
	}

	for _, m := range t.directories.snapshot.Saved() {
		if m.Name == v.Path {
			hint := `"skein volume mirror --off" moves the path back, and the undo then includes it; ` + codeOnlyHint(h, t)
			return history.Refuse(hint, "%s was converted into persistentvolumeclaim/%s after %s, and only the path has that snapshot", m.Label, claim, h.Label(t.undo.To))
		}
	}
	return nil
}

// hasDirectory reports whether a directory can return to a release's data, according to the records.
func (c *Checker) hasDirectory(h *history.Copy, data *release.Data, name string) bool {
	if data == nil || data.Directories == nil || data.Directories.State != storage.ClaimSaved {
		return false
	}
	obstacles, err := c.directories.Obstacles(h.Namespace, data.Directories.Snapshot, []string{name})
	return err == nil && len(obstacles) == 0
}
