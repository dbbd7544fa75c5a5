package rollouts

import (
	"slices"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object/directory"
	"github.com/skein-dev/skein/agent/object/release"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// addDirectories lists the directories in the snapshot of a release's data, which may be nil.
func addDirectories(info *skeinv1.ReleaseInfo, s *directory.State, data *release.Data) {
	if data == nil || data.Directories == nil {
		return
	}
	snapshot := s.Snapshot(data.Directories.Snapshot)
	if snapshot == nil {
		return
	}

	members := slices.Clone(snapshot.Members)
	for i := range members {
		switch m := &members[i]; {
		case m.Problem != "":
		case m.Shared:
			m.Problem = "another project wrote to it"
		case !slices.Contains(info.GetSavedDirectories(), m.Label):
			info.SavedDirectories = append(info.SavedDirectories, m.Label)
		}
	}
	info.DirectoryProblems = backend.DirectoryProblems(members)
}
