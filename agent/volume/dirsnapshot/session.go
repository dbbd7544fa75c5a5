package dirsnapshot

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/volume/dirsnapshot/packs"
	"github.com/skein-dev/skein/agent/volume/dirsnapshot/rewrite"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/volume/replication"
)

// sessionLifetime is how long a prepared revert keeps its directories open.
const sessionLifetime = time.Minute

// A session compares the directories of a revert with their snapshot. It stays open between the preparation
// and the writing, which then examines only the files that have changed meanwhile.
type session struct {
	*job
	request *skeinv1.DirectoryRevertRequest
	dirs    []*directory // as requested
	parts   []*part      // a directory precedes those inside it
	parked  time.Time
}

// A part is a directory of a revert.
type part struct {
	*reader
	saved  *member
	target *replication.Baseline
	plan   *rewrite.Plan
	// checked is the plan whose blocks have been verified.
	checked *rewrite.Plan
}

// An obstacle is why a directory cannot be reverted.
type obstacle struct {
	name, problem string
	isShared      bool
}

func (o *obstacle) Error() string { return "cannot revert " + o.name + ": " + o.problem }

// locateForRevert is like locate. The directories also leave what their snapshot lacks.
func (s *Service) locateForRevert(req *skeinv1.DirectoryRevertRequest) ([]*directory, error) {
	dirs, err := s.locate(req.GetSet())
	if err != nil {
		return nil, err
	}

	taken := s.records.read().snapshot(req.GetSnapshot())
	for _, d := range dirs {
		saved := taken.member(d.Name)
		if !saved.isSaved() {
			continue
		}

		d.Tree = saved.Tree
		d.IsFile = d.IsFile || d.isAbsent && saved.IsFile
		d.Left = append(d.Left, saved.Left...)
		d.leave(nil)
		d.same = nil
		for _, other := range dirs[:slices.Index(dirs, d)] {
			if other.Tree == d.Tree && other.Path == d.Path && d.same == nil {
				d.same = other
			}
		}

		// The user or an update has removed its files, if the disk is the same.
		if d.Problem == problemVanished && !d.isAbsent && d.Disk.is(saved.Disk) {
			d.setProblem("", false)
		}
	}
	return dirs, nil
}

// obstacleOf returns nil if a directory is still the one in a snapshot.
func (s *Service) obstacleOf(req *skeinv1.DirectoryRevertRequest, d *directory) *obstacle {
	taken := s.records.read().snapshot(req.GetSnapshot())
	saved := taken.member(d.Name)
	o := &obstacle{name: d.Name}
	switch {
	case taken == nil || taken.Namespace != req.GetSet().GetNamespace():
		o.problem = "the node does not have its snapshot"
	case saved == nil:
		o.problem = "the snapshot does not include it"
	case saved.Shared || d.Shared:
		o.problem = "another project writes to it"
		o.isShared = true
	case !saved.isSaved():
		o.problem = saved.Problem
	default:
		o.problem = differenceOf(d, saved)
	}

	if o.problem == "" {
		return nil
	}
	return o
}

// differenceOf returns why the place of a directory is not that of its snapshot, or "".
func differenceOf(d *directory, saved *member) string {
	hasDisk := d.Disk != diskID{}
	switch {
	case d.Volume != saved.Volume:
		return "it was restored or recreated after the snapshot"
	case d.Volume != "" || !hasDisk:
		return d.Problem
	case d.Path != saved.Path:
		return fmt.Sprintf("it led to %s, and now leads to %s", saved.Path, d.Path)
	case d.Disk.is(saved.Disk):
	case len(d.Disk.MountPoint) < len(saved.Disk.MountPoint):
		return "its disk is not mounted at " + saved.Disk.MountPoint
	default:
		return "it is on another disk than at the time of the snapshot"
	}

	switch {
	case d.IsFile && !saved.IsFile:
		return "it was a directory, and is now a file"
	case saved.IsFile && !d.IsFile:
		return "it was a file, and is now a directory"
	}
	return ""
}

// newSession returns a session that has read nothing. The directories must have no obstacle.
func (s *Service) newSession(ctx context.Context, req *skeinv1.DirectoryRevertRequest, dirs []*directory) *session {
	x := &session{job: s.newJob(ctx, req.GetSet().GetNamespace()), request: req, dirs: dirs}
	x.maxSize = math.MaxInt64
	x.dryRun = req.GetRequest() == "" || req.GetSetAside() == ""

	taken := s.records.read().snapshot(req.GetSnapshot())
	for _, d := range dirs {
		if d.same == nil {
			x.parts = append(x.parts, &part{reader: x.add(d), saved: taken.member(d.Name)})
		}
	}
	slices.SortStableFunc(x.parts, func(a, b *part) int { return cmp.Compare(len(a.Path), len(b.Path)) })
	return x
}

// compareAll reads the directories for the first time.
func (x *session) compareAll() error {
	for _, p := range x.parts {
		if err := p.open(); err != nil {
			return err
		}
	}
	return nil
}

func (p *part) open() error {
	if p.saved == nil {
		return &obstacle{name: p.Name, problem: "the node does not have its snapshot"}
	}
	if err := p.openStore(); err != nil {
		return err
	}
	if !p.isAbsent {
		if err := p.read(); err != nil {
			return err
		}
	}

	p.target = p.since
	if !bytes.Equal(p.sinceStream, p.saved.Index) {
		var err error
		if p.target, err = readIndex(p.store, p.saved.Index, nil); err != nil {
			return p.explain(err)
		}
	}
	return p.compare()
}

// explain reports damage as an obstacle.
func (p *part) explain(err error) error {
	if !errors.Is(err, packs.ErrDamaged) {
		return err
	}
	if err := p.job.suspect(p.Tree); err != nil {
		return err
	}
	return &obstacle{name: p.Name, problem: "its snapshot is damaged; check the node's disk"}
}

// compare plans the changes from the last pass to the snapshot.
func (p *part) compare() error {
	if p.isRefused() {
		return &obstacle{name: p.Name, problem: "its present state cannot be set aside: " + p.refusal.text}
	}
	if p.plan != nil && p.plan.Present.Is(p.present) {
		return nil
	}

	plan, err := rewrite.Compare(rewrite.Tree{
		Root: p.root, IsFile: p.IsFile, Present: p.present, Target: p.target, Leaves: p.filter.leaves, Omitted: p.filter.omitted(),
	})
	if err != nil {
		return &obstacle{name: p.Name, problem: "skein cannot " + validText(err)}
	}
	p.plan = plan
	return nil
}

// compareAgain reads what has changed since the last pass.
func (x *session) compareAgain() error {
	if _, err := x.capture.Finish(x.ctx, nil); err != nil {
		return err
	}
	if err := x.finish(); err != nil {
		return err
	}

	for _, p := range x.parts {
		if err := p.compare(); err != nil {
			return err
		}
	}
	return nil
}

// continuesWith reports whether a session reads the same files as a new one would.
func (x *session) continuesWith(req *skeinv1.DirectoryRevertRequest, dirs []*directory) bool {
	sameRevert := x.request.GetRequest() == req.GetRequest() && x.request.GetSnapshot() == req.GetSnapshot() && x.request.GetSetAside() == req.GetSetAside()
	sameDir := func(old, now *directory) bool {
		return old.Name == now.Name && old.Path == now.Path && old.generation == now.generation && old.isAbsent == now.isAbsent
	}
	if !sameRevert || !slices.EqualFunc(x.dirs, dirs, sameDir) {
		return false
	}

	for _, p := range x.parts {
		now := dirs[slices.Index(x.dirs, p.directory)]
		isNew := func(left rawStr) bool { return !p.filter.left[string(left)] }
		if slices.ContainsFunc(now.Left, isNew) || p.root == nil || !isAt(p.root, p.rootPath()) {
			return false
		}
	}
	return true
}

func isAt(f *os.File, path string) bool {
	open, err := f.Stat()
	if err != nil {
		return false
	}
	named, err := os.Lstat(path)
	return err == nil && os.SameFile(open, named)
}

// The callers of the following methods have locked the namespace.

// park keeps a session for the next call.
func (s *Service) park(x *session) {
	s.mu.Lock()
	defer s.mu.Unlock()
	x.parked = s.cfg.Now()
	s.sessions[x.namespace] = x
}

// unpark returns the session of a namespace, or nil.
func (s *Service) unpark(namespace string) *session {
	s.mu.Lock()
	defer s.mu.Unlock()
	x := s.sessions[namespace]
	delete(s.sessions, namespace)
	return x
}

// closeSession must precede any other change to the packs of a namespace.
func (s *Service) closeSession(namespace string) {
	if x := s.unpark(namespace); x != nil {
		x.close()
	}
}
