package mirror

import (
	"errors"
	"testing"

	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
)

func TestBackupNeedsSnapshotsOfAllVolumes(t *testing.T) {
	t.Parallel()
	type volume struct {
		entry  storage.NodeMirror
		status mirrorstate.Status
		mount  *mount
	}

	// Each case changes the second volume of a group.
	for name, change := range map[string]func(*volume){
		"supported":      nil,
		"directory":      func(v *volume) { *v = volume{} },
		"older format":   func(v *volume) { v.entry.KeepOverwritten = false },
		"older process":  func(v *volume) { v.status.Snapshots.Known = false },
		"converting":     func(v *volume) { v.entry.Conversion.To = storage.ToMirrored },
		"not mounted":    func(v *volume) { v.mount.epoch = 0 },
		"in a new epoch": func(v *volume) { v.status.Epoch++ },
	} {
		s := newIdleSupervisor(t)
		s.client = &client{}
		s.assigned = map[string]storage.NodeMirror{}
		s.copies = map[string]mirrorstate.Status{}

		ids := []string{"a", "b"}
		for _, id := range ids {
			v := volume{
				entry:  storage.NodeMirror{Record: mirrorstate.New(0, 1<<30, mirrorstate.Member{Image: "i", Node: "n1"}), KeepOverwritten: true},
				status: mirrorstate.Status{Epoch: 1, Snapshots: mirrorstate.Snapshots{Known: true}},
				mount:  &mount{supervisor: s, id: id, epoch: 1},
			}
			if id == "b" && change != nil {
				change(&v)
			}
			s.assigned[id] = v.entry
			s.copies[id] = v.status
			s.mounts[id] = v.mount
		}

		if change == nil {
			if s.startBackup(ids) == nil || !s.mounts["a"].isBackedUp() {
				t.Errorf("%s: the backup has not started", name)
			}
			continue
		}

		err := s.ReadGroup(t.Context(), ids, func([]View) error { return nil })
		if !errors.Is(err, ErrNoSnapshot) || s.mounts["a"].isBackedUp() {
			t.Errorf("%s: got %v, want ErrNoSnapshot and no effect", name, err)
		}
	}
}
