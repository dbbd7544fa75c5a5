// Package hostfiles decides which files of this node a backup saves, and opens them.
package hostfiles

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/moby/sys/mountinfo"

	"github.com/skein-dev/skein/internal/backup/exclude"
	"github.com/skein-dev/skein/internal/project/hostpaths"
	"github.com/skein-dev/skein/internal/project/inplace"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/volume"
)

// DefaultMaxUndecided is the size in bytes above which a path is saved only if the user includes it.
const DefaultMaxUndecided = 100e9

const (
	decideHint   = `add "x-skein: {backup: true}" or "x-skein: {backup: false}" to its mount in the Compose file, and apply the file`
	sourceHint   = `put the file back; if it is no longer needed, leave it out with --exclude`
	vanishedHint = `mount its disk; if the files are no longer needed, remove the mount from the Compose file, or leave the path out with --exclude`
)

// Config configures a Planner.
type Config struct {
	Node    string
	DataDir string // is never saved
	// RecordFile lists the paths that have been included.
	RecordFile string
	// Untrusted returns the directories in which containers can create symbolic links.
	Untrusted func() ([]string, error)
	// Vanished returns a mounted path in a directory that had files and has vanished, or "".
	Vanished func(dir string) string

	MaxUndecided int64                             // defaults to DefaultMaxUndecided
	Mounts       func() ([]*mountinfo.Info, error) // defaults to those of this process
}

// A Planner plans the backups of a node's host paths. It is safe for concurrent use.
type Planner struct {
	cfg Config
	mu  sync.Mutex // guards cfg.RecordFile
}

// NewPlanner returns a Planner.
func NewPlanner(cfg Config) *Planner {
	cfg.MaxUndecided = cmp.Or(cfg.MaxUndecided, DefaultMaxUndecided)
	if cfg.Mounts == nil {
		cfg.Mounts = systemMounts
	}
	return &Planner{cfg: cfg}
}

// A candidate is a path that projects use, or a file system below one.
type candidate struct {
	path, real string
	uses       []*skeinv1.HostPathUse
	directory  string // as in RequestedPath

	required bool // a service mounts it, or a project needs it
	included bool // a project includes it
	excluded bool // a project excludes it
	wanted   bool // a project does not exclude it
}

func (c *candidate) add(other *candidate) {
	c.uses = append(c.uses, other.uses...)
	c.required = c.required || other.required
	c.included = c.included || other.included
	c.excluded = c.excluded || other.excluded
	c.wanted = c.wanted || other.wanted
}

// isOnlySource reports whether no project mounts the path.
func (c *candidate) isOnlySource() bool {
	return !slices.ContainsFunc(c.uses, func(use *skeinv1.HostPathUse) bool { return !use.GetSource() })
}

// isSourceFile reports whether a project can have been read from a file. Unlike a mount, such a file can
// be named by a user who is no administrator.
func isSourceFile(info fs.FileInfo) bool {
	const maxSize = 16 << 20
	return info.Mode().IsRegular() && info.Size() <= maxSize
}

// A plan is the state of one call to Plan.
type plan struct {
	*Planner
	req       *skeinv1.PlanPathsRequest
	out       *skeinv1.PlanPathsResponse
	patterns  exclude.List
	mounts    mountTable
	untrusted []string
	dataDir   string // without symbolic links
	record    record
	pending   []*candidate // sorted, so that a directory precedes its contents
}

// Plan merges the requested paths into those that a backup saves, and lists the others with their reasons.
// It blocks while a local disk hangs.
func (p *Planner) Plan(ctx context.Context, req *skeinv1.PlanPathsRequest) (*skeinv1.PlanPathsResponse, error) {
	s := &plan{Planner: p, req: req, out: &skeinv1.PlanPathsResponse{}}
	if err := s.load(); err != nil {
		return nil, err
	}

	for _, r := range req.GetPaths() {
		isExcluded := r.Chosen != nil && !r.GetChosen()
		s.enqueue(&candidate{
			path: r.GetUse().GetPath(), uses: []*skeinv1.HostPathUse{r.GetUse()}, directory: r.GetDirectory(),
			required: !r.GetOptional(), included: r.GetChosen(), excluded: isExcluded, wanted: !isExcluded,
		})
	}
	for len(s.pending) > 0 {
		c := s.pending[0]
		s.pending = s.pending[1:]
		if err := s.decide(ctx, c); err != nil {
			s.miss(c, err.Error(), "")
		}
	}

	if err := ctx.Err(); err != nil {
		return nil, err
	}
	return s.out, p.remember(s.out.GetPaths())
}

func (s *plan) load() (err error) {
	if s.patterns, err = exclude.Parse(s.req.GetExclude()); err != nil {
		return err
	}
	if s.mounts, err = s.cfg.Mounts(); err != nil {
		return fmt.Errorf("list the mounts: %w", err)
	}
	if s.untrusted, err = s.cfg.Untrusted(); err != nil {
		return err
	}
	if s.dataDir, err = filepath.EvalSymlinks(s.cfg.DataDir); err != nil {
		return err
	}
	s.record, err = readRecord(s.cfg.RecordFile)
	return err
}

func (s *plan) enqueue(c *candidate) {
	i, found := slices.BinarySearchFunc(s.pending, c.path, func(other *candidate, path string) int { return strings.Compare(other.path, path) })
	if found {
		s.pending[i].add(c)
		return
	}
	s.pending = slices.Insert(s.pending, i, c)
}

// decide adds a candidate to the response, or returns why it cannot be read.
func (s *plan) decide(ctx context.Context, c *candidate) (err error) {
	// The first check accesses no file, because a network file system may hang.
	if s.omitsUnread(c, c.path) {
		return nil
	}
	c.real, err = volume.ResolveHost(c.path, s.untrusted)
	if err != nil {
		return err
	}
	if c.real != c.path && s.omitsUnread(c, c.real) {
		return nil
	}

	info, err := os.Lstat(c.real)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if s.hasVanished(c, info) {
		s.missVanished(c)
		return nil
	}
	hasFiles := info != nil && (info.IsDir() || info.Mode().IsRegular())
	if !hasFiles {
		return nil
	}
	if c.isOnlySource() && !isSourceFile(info) {
		return nil
	}

	if outer := s.covering(c); outer != nil {
		outer.Uses = append(outer.Uses, c.uses...)
		return nil
	}
	return s.add(ctx, c, info)
}

// omitsUnread reports whether a candidate is left out, whatever its files. path is one of its names.
func (s *plan) omitsUnread(c *candidate, path string) bool {
	mount := s.mounts.containing(path)
	switch {
	case isKernelPath(path):
	case hostpaths.IsSystem(path, c.directory):
		s.omit(c, "it belongs to the operating system")
	case inplace.Within(path, s.dataDir):
		s.omit(c, "it is in skein's data directory")
	case !c.wanted:
		s.omit(c, "the Compose file excludes it")
	case s.patterns.Excludes(path):
		s.omit(c, "it matches --exclude")
	case isNetwork(mount) && !c.included:
		s.omit(c, "it is on a network file system ("+mount.FSType+")")
	default:
		return false
	}
	return true
}

// hasVanished reports whether the files of a path are missing, as if its disk is not mounted. info is nil
// if the path does not exist.
func (s *plan) hasVanished(c *candidate, info fs.FileInfo) bool {
	if c.required && s.cfg.Vanished(c.path) == c.path {
		return true
	}

	disk, wasIncluded := s.record[c.path]
	lostDisk := wasIncluded && !s.mounts.has(disk)
	if info == nil {
		return lostDisk || wasIncluded && c.required
	}
	return lostDisk && info.IsDir() && isEmpty(c.real)
}

// covering returns the planned path that has the files of a candidate, or nil. A restore of a project
// replaces whole paths, so a path covers only the candidates of the projects that mount it.
func (s *plan) covering(c *candidate) *skeinv1.SavedHostPath {
	outer := s.containing(c)
	isForeign := func(use *skeinv1.HostPathUse) bool {
		return !slices.ContainsFunc(outer.GetUses(), func(other *skeinv1.HostPathUse) bool {
			return other.GetNamespace() == use.GetNamespace() && other.GetPath() == outer.GetPath()
		})
	}
	if slices.ContainsFunc(c.uses, isForeign) {
		return nil
	}
	return outer
}

// containing returns the planned path that would save the files of a candidate, or nil.
func (s *plan) containing(c *candidate) *skeinv1.SavedHostPath {
	outer := s.outer(c.path)
	if outer == nil {
		return nil
	}

	saved := outer.GetPath()
	passesLink := c.real != outer.GetRealPath()+strings.TrimPrefix(c.path, saved.GetPath())
	isSkipped := slices.ContainsFunc(saved.GetSkipped(), func(dir []byte) bool { return inplace.Within(c.path, string(dir)) })
	if passesLink || isSkipped {
		return nil
	}
	return saved
}

// outer returns the innermost planned path above a path, or nil.
func (s *plan) outer(path string) *skeinv1.PlannedHostPath {
	for _, p := range slices.Backward(s.out.GetPaths()) {
		if inplace.Within(path, p.GetPath().GetPath()) {
			return p
		}
	}
	return nil
}

// add plans a path of its own for a candidate, unless that needs a decision.
func (s *plan) add(ctx context.Context, c *candidate, info fs.FileInfo) error {
	parents, err := parentsOf(c.path)
	if err != nil {
		return err
	}
	saved := &skeinv1.SavedHostPath{
		Node: s.cfg.Node, Path: c.path, File: !info.IsDir(), MountPoint: s.mounts.containing(c.real).Mountpoint,
		Parents: parents, Uses: c.uses, Exclude: s.req.GetExclude(),
	}
	planned := &skeinv1.PlannedHostPath{Path: saved, RealPath: c.real}
	disks := s.skipBelow(planned)

	_, wasIncluded := s.record[c.path]
	outer := s.containing(c)
	isDecided := c.included || wasIncluded || outer != nil
	if !isDecided || s.req.GetMeasure() {
		limit := s.cfg.MaxUndecided
		if isDecided {
			limit = unlimited
		}
		if saved.Bytes, err = measure(ctx, planned, limit); err != nil {
			return err
		}
	}
	if !isDecided && saved.GetBytes() > s.cfg.MaxUndecided {
		s.omitLarge(c)
		return nil
	}

	s.skipInOuter(c)
	for _, use := range outer.GetUses() {
		if !use.GetReadOnly() && inplace.Within(c.path, use.GetPath()) { // it writes to the candidate too
			saved.Uses = append(saved.Uses, use)
		}
	}
	s.out.Paths = append(s.out.Paths, planned)
	for _, disk := range disks {
		s.enqueue(&candidate{path: disk, uses: slices.Clone(c.uses), directory: c.directory, included: c.included, excluded: c.excluded, wanted: true})
	}
	return nil
}

// skipBelow lists what a planned directory leaves out. It returns the paths of the disks that are mounted
// below it, or that were.
func (s *plan) skipBelow(p *skeinv1.PlannedHostPath) (disks []string) {
	saved := p.GetPath()
	written := func(path string) string { return saved.GetPath() + strings.TrimPrefix(path, p.GetRealPath()) }

	if isBelow(s.dataDir, p.GetRealPath()) {
		skip(saved, written(s.dataDir))
	}
	for _, c := range s.pending {
		if !c.wanted && isBelow(c.path, saved.GetPath()) {
			skip(saved, c.path)
		}
	}
	for _, m := range s.mounts.below(p.GetRealPath()) {
		if inplace.Within(m.Mountpoint, s.dataDir) {
			continue
		}
		skip(saved, written(m.Mountpoint))
		if !isVirtual(m) {
			disks = append(disks, written(m.Mountpoint))
		}
	}

	for path, disk := range s.record {
		isLostDisk := isBelow(disk, p.GetRealPath()) && written(disk) == path && !s.mounts.has(disk)
		if isLostDisk {
			disks = append(disks, path)
		}
	}
	return disks
}

// skipInOuter keeps the planned path above a candidate from saving its files, or the link to them.
func (s *plan) skipInOuter(c *candidate) {
	outer := s.outer(c.path)
	if outer == nil {
		return
	}

	first := c.path
	for dir := c.path; isBelow(dir, outer.GetPath().GetPath()); dir = filepath.Dir(dir) {
		if _, err := os.Readlink(dir); err == nil {
			first = dir
		}
	}
	skip(outer.GetPath(), first)
}

func skip(saved *skeinv1.SavedHostPath, path string) {
	if !slices.ContainsFunc(saved.GetSkipped(), func(other []byte) bool { return string(other) == path }) {
		saved.Skipped = append(saved.Skipped, []byte(path))
	}
}

func isBelow(path, dir string) bool { return path != dir && inplace.Within(path, dir) }

func (s *plan) unsaved(c *candidate, reason, hint string) *skeinv1.UnsavedHostPath {
	return &skeinv1.UnsavedHostPath{
		Node: s.cfg.Node, Path: c.path, Uses: c.uses, Reason: strings.ToValidUTF8(reason, "?"), Hint: hint,
		Network: isNetwork(s.mounts.containing(cmp.Or(c.real, c.path))),
	}
}

func (s *plan) miss(c *candidate, reason, hint string) {
	s.out.Missing = append(s.out.Missing, s.unsaved(c, reason, hint))
}

func (s *plan) missVanished(c *candidate) {
	if c.isOnlySource() {
		s.miss(c, "the project was read from it, and it has vanished", sourceHint)
		return
	}
	s.miss(c, "it had files, and has vanished", vanishedHint)
}

// omit does not list the files from which a project may have been read, because they may not exist.
func (s *plan) omit(c *candidate, reason string) {
	if !c.isOnlySource() {
		s.out.Omitted = append(s.out.Omitted, s.unsaved(c, reason, ""))
	}
}

func (s *plan) omitLarge(c *candidate) {
	if c.excluded {
		s.omit(c, "the Compose file of a project excludes it")
		return
	}

	large := s.unsaved(c, fmt.Sprintf("it has more than %g GB", float64(s.cfg.MaxUndecided)/1e9), decideHint)
	large.Undecided = true
	s.out.Omitted = append(s.out.Omitted, large)
}
