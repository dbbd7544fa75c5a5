package agenttest

import (
	"slices"
	"strconv"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// randomReleaseWithDirectories applies a version that needs a snapshot of directories, or one that gets none.
func (s *shop) randomReleaseWithDirectories() {
	s.repair()
	switch n := s.random.IntN(100); {
	case n < 15:
		s.applyVariable()
	case n < 30:
		s.applyWithoutRoom()
	default:
		s.source.App = s.newTag("app", s.randomFlaw(shopMigrate, shopWeb, shopWorker))
		s.apply(s.randomUser(), s.randomMishap())
	}
}

func (s *shop) applyVariable() {
	s.source.Color = s.unique()
	s.note("set the variable to %s", s.source.Color)
	s.apply(s.randomUser(), noMishap)
}

// eachStore calls change with the locked store of each machine.
func (s *shop) eachStore(change func(*directoryStore)) {
	for _, disk := range s.disks {
		disk.snapshots.locked(func() { change(disk.snapshots) })
	}
}

// applyWithoutRoom applies a new image, which must succeed although the directories get no snapshot. It
// returns the output.
func (s *shop) applyWithoutRoom() string {
	s.note("the disks have no room for snapshots")
	s.eachStore(func(d *directoryStore) { d.full = true })
	defer s.eachStore(func(d *directoryStore) { d.full = false })

	s.source.App = s.newTag("app", goodVersion)
	s.begin(&step{lacksRoom: true})
	r := s.expectApply(noMishap, nil)
	r.cmd = s.launch(s.owner, s.applyArgs(s.owner, s.source)...)
	s.end()
	return r.cmd.output
}

// returnableReleases returns the releases to which an undo must be able to return all data, newest first.
func (s *shop) returnableReleases() []*skeinv1.ReleaseInfo {
	return slices.DeleteFunc(slices.Clone(s.releases[1:]), func(r *skeinv1.ReleaseInfo) bool {
		return r.GetDataUntil() == 0 || !s.eras[r.GetNumber()].isTarget() || !s.canReturnAllData(r)
	})
}

// randomUndoWithDirectories returns all data to any release that has it, and may then undo that undo.
func (s *shop) randomUndoWithDirectories() {
	targets := s.returnableReleases()
	if len(targets) == 0 {
		return
	}

	replaced := s.releases[0].GetNumber()
	s.undoWithData(pickOne(s.random, targets...).GetNumber(), s.randomMishap())

	wasUndone := s.releases[0].GetNumber() != replaced
	if wasUndone && s.eras[replaced].isTarget() && s.chance(60) {
		s.undoWithData(replaced, s.randomMishap())
	}
}

func undoWithDataArgs(target int64) []string {
	return []string{"rollout", "undo", "-n", shopName, "--data", "--yes", "--to-revision", strconv.FormatInt(target, 10)}
}

func (s *shop) undoWithData(target int64, m mishap) {
	if s.violated() {
		return
	}

	s.begin(&step{mishap: m, revertsData: true})
	r := s.expectUndo(m, target)
	r.cmd = s.launchDisturbed(s.owner, undoWithDataArgs(target)...)
	s.end()
}
