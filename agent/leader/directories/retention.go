package directories

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/directory"
	"github.com/skein-dev/skein/agent/object/storage"
)

// markDeleted leaves of a snapshot what its nodes need to delete it.
func markDeleted(snapshot *directory.Snapshot) {
	snapshot.Phase = storage.SnapshotDeleted
	snapshot.Members = nil
}

func listLabels(members []directory.Member) string {
	var labels []string
	for _, m := range members {
		labels = append(labels, m.Label)
	}
	return strings.Join(slices.Compact(labels), ", ")
}

// Retain records why the snapshots of a namespace's releases are kept, and deletes those without a reason.
// reasons is keyed by a snapshot's ID or request.
func (c *Controller) Retain(ctx context.Context, namespace string, reasons map[string]storage.KeepReason) error {
	return c.update(ctx, namespace, func(s *directory.State) error {
		var dropped []string // names
		for i := range s.Snapshots {
			snapshot := &s.Snapshots[i]
			if snapshot.Phase != storage.SnapshotReady {
				continue
			}

			snapshot.KeptAs = cmp.Or(reasons[snapshot.ID], reasons[snapshot.Request])
			isKept := snapshot.KeptAs != "" || snapshot.KeptByUser() || s.Revert.Needs(snapshot.ID)
			if snapshot.Reason == storage.SnapshotBeforeRelease && !isKept {
				markDeleted(snapshot)
				dropped = append(dropped, snapshot.Name)
			}
		}

		inheritNames(s, dropped)
		return nil
	})
}

// inheritNames removes the suffixes that the snapshots of releases have got because of dropped ones.
func inheritNames(s *directory.State, dropped []string) {
	for _, name := range dropped {
		for i := range s.Snapshots {
			snapshot := &s.Snapshots[i]
			hasSuffix := snapshot.Reason == storage.SnapshotBeforeRelease && strings.HasPrefix(snapshot.Name, name+"-")
			if hasSuffix && snapshot.Phase == storage.SnapshotReady && s.SnapshotNamed(name) == nil {
				snapshot.Name = name
			}
		}
	}
}

// expire deletes the snapshots whose time has passed, and forgets the deleted ones that no node has.
func expire(s *directory.State, now time.Time) {
	for i := range s.Snapshots {
		snapshot := &s.Snapshots[i]
		if snapshot.Phase == storage.SnapshotReady && now.After(snapshot.KeptUntil()) && !s.Revert.Needs(snapshot.ID) {
			markDeleted(snapshot)
		}
	}

	s.Snapshots = slices.DeleteFunc(s.Snapshots, func(snapshot directory.Snapshot) bool {
		return snapshot.Phase == storage.SnapshotDeleted && len(snapshot.Nodes) == 0
	})
}

// TakeForUser takes a snapshot that stays until a user deletes it. name may be empty. A repeated request
// returns its first snapshot.
func (c *Controller) TakeForUser(ctx context.Context, namespace string, directories []string, name, request string) (*directory.Snapshot, error) {
	s, err := object.DirectoriesOf(c.term.Store, namespace)
	if err != nil {
		return nil, err
	}
	for _, snapshot := range s.Ready() {
		if request != "" && snapshot.Request == request {
			return &snapshot, nil
		}
	}

	if s.SnapshotNamed(name) != nil {
		return nil, refuse("choose another name, or delete that snapshot", "namespace %s already has a snapshot %s of directories", namespace, name)
	}
	if err := checkUserLimit(s); err != nil {
		return nil, err
	}

	name = cmp.Or(name, storage.TimeName(c.now()))
	return c.Take(ctx, Request{Namespace: namespace, Directories: directories, Name: name, Reason: storage.SnapshotByUser, Request: request})
}

func checkUserLimit(s *directory.State) error {
	kept := slices.DeleteFunc(s.Ready(), func(snapshot directory.Snapshot) bool { return !snapshot.KeptByUser() })
	if len(kept) >= storage.MaxSnapshots {
		return refuse("delete one of them", "namespace %s already has %d snapshots of directories, which is the limit", s.Namespace, len(kept))
	}
	return nil
}

// Delete deletes a snapshot with all its directories.
func (c *Controller) Delete(ctx context.Context, namespace, id string) error {
	return c.update(ctx, namespace, func(s *directory.State) error {
		snapshot := s.Snapshot(id)
		switch {
		case snapshot == nil:
		case s.Revert.Needs(id):
			return refuse("wait for the revert to finish", "a revert needs snapshot %s", snapshot.Name)
		default:
			markDeleted(snapshot)
		}
		return nil
	})
}

// Keep removes the expiry of a snapshot.
func (c *Controller) Keep(ctx context.Context, namespace, id string) error {
	return c.update(ctx, namespace, func(s *directory.State) error {
		snapshot := s.Snapshot(id)
		if snapshot == nil {
			return refuse("", "the snapshot has expired or was deleted")
		}
		if snapshot.KeptByUser() {
			return nil
		}
		if err := checkUserLimit(s); err != nil {
			return err
		}

		snapshot.Expires = time.Time{}
		return nil
	})
}
