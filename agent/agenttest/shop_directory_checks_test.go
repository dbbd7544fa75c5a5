package agenttest

import (
	"maps"
	"os"
	"path/filepath"
	"slices"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func (s *shop) countDirectorySnapshot() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.step.directorySnapshots++
}

// checkRevert checks a node's revert before it changes a file.
func (s *shop) checkRevert(n *directoryNode, req *skeinv1.DirectoryRevertRequest) {
	if users := n.users(req.GetSet()); len(users) > 0 {
		s.fail("rule 24: %s runs while its directory is reverted", users[0].Sandbox.Name)
	}
	if n.store.snapshot(req.GetSetAside()) == nil {
		s.fail("rule 26: %s reverts its directories without a snapshot of their present state", n.machine.Name)
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	c := s.step.contest
	confirmedInContest := c != nil && (c.operation == dataUndo || c.rival == revertsData)
	if !s.step.revertsData && !confirmedInContest {
		s.fail("rule 25: %s reverts its directories, although no user has requested that", n.machine.Name)
	}
}

// checkNoPartialRevert checks that no service starts while any of the shop's data is a mixture of states.
func (s *shop) checkNoPartialRevert(i *instance) {
	if !s.layout.hasDirectories() {
		return
	}

	dirs := []string{s.volume("db").dir, s.volume("uploads").dir}
	for _, mount := range i.spec.Mounts {
		dirs = append(dirs, mount.Source)
	}
	for _, dir := range dirs {
		if _, err := os.Stat(filepath.Join(dir, partialFile)); err == nil {
			s.fail("rule 24: %s starts while %s is partly reverted", i, dir)
		}
	}
}

// mustSaveDirectories reports whether the step must have saved the directories of the release before it.
// The caller holds s.mu.
func (s *shop) mustSaveDirectories() bool {
	st := s.step
	if len(st.submissions) != 1 || st.lacksRoom || !s.layout.hasDirectories() {
		return false
	}

	r := st.submissions[0]
	switch {
	case r.release == nil, len(s.releases) == 0:
		return false
	case r.target != 0:
		return st.revertsData
	}
	return slices.ContainsFunc(st.started, func(i *instance) bool {
		old := s.current[i.service]
		return i.service == shopMigrate || (len(old[0]) > 0 && old[0]["image"] != i.version["image"])
	})
}

// changesOnlyVariable reports whether the step has changed nothing but COLOR, after a release that succeeded.
func (s *shop) changesOnlyVariable(observed lineup) bool {
	st := s.step
	isOneApply := len(st.submissions) == 1 && st.submissions[0].target == 0
	if !isOneApply || len(s.releases) == 0 || s.hasStarted(shopMigrate) {
		return false
	}
	if s.releases[0].GetOutcome() != "succeeded" || st.submissions[0].release.GetOutcome() != "succeeded" {
		return false
	}

	withoutColor := func(v version) version {
		v = maps.Clone(v)
		delete(v, "COLOR")
		return v
	}
	return !slices.ContainsFunc(shopParts, func(part string) bool {
		return !maps.Equal(withoutColor(s.current[part][0]), withoutColor(observed[part][0]))
	})
}

// checkDirectories checks which snapshots of directories a step has taken, and that its reverts have ended.
func (s *shop) checkDirectories(list *skeinv1.ListReleasesResponse, observed lineup) {
	onlyVariable := s.changesOnlyVariable(observed)

	s.mu.Lock()
	defer s.mu.Unlock()
	if onlyVariable && s.step.directorySnapshots > 0 {
		s.fail("rule 27: a release that changes only a variable has taken a snapshot of directories")
	}
	if !s.mustSaveDirectories() {
		return
	}

	if previous := list.GetReleases()[1]; previous.GetDataUntil() == 0 {
		s.fail("rules 7 and 26: the data of release %d was not saved", previous.GetNumber())
	}
	if !s.step.revertsData && s.step.directorySnapshots == 0 {
		s.fail("rule 23: a new image or a migration has run without a snapshot of directories")
	}
}

// canReturnAllData reports whether an undo with data to a release must return both the database and the
// uploads. Otherwise it may keep the directories, and the two would no longer match.
func (s *shop) canReturnAllData(release *skeinv1.ReleaseInfo) bool {
	return !s.layout.hasDirectories() || s.eras[release.GetNumber()].savedDirectories
}
