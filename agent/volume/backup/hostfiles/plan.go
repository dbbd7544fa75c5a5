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
)

// DefaultMaxUndecided is the size in bytes above which a path is saved only if the user includes it.
const DefaultMaxUndecided = 100e9

const (
	decideHint   = `add "x-skein: {backup: true}" or "x-skein: {backup: false}" to its mount in the Compose file, and apply the file`
	sourceHint   = `put the file back; if it is no longer needed, leave it out with --exclude`
	vanishedHint = `mount its disk; if the files are no longer needed, remove the mount from the Compose file, delete its project, or leave the path out with --exclude`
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
	// LastDisk returns the mount point of the disk on which containers last had the files of a path, or "".
	LastDisk func(path string) string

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
	path      string // without symbolic links, unless it could not be resolved
	uses      []*skeinv1.HostPathUse
	directory string // as in RequestedPath

	required  bool // a project needs it, even if that is down
	mustExist bool // a project forbids creating it
	included  bool // a project includes it
	excluded  bool // a project excludes it
	wanted    bool // a project does not exclude it

	omission string // why it is left out under its mounted name
	err      error  // why it could not be resolved
}

func (c *candidate) add(other *candidate) {
	c.uses = append(c.uses, other.uses...)
	c.required = c.required || other.required
	c.mustExist = c.mustExist || other.mustExist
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
	exclude   []string // the patterns of the request, for paths without symbolic links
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
			required: !r.GetOptional(), mustExist: r.GetMustExist(), included: r.GetChosen(), excluded: isExcluded, wanted: !isExcluded,
		})
	}
	if err := s.resolvePending(); err != nil {
		return nil, err
	}
	for len(s.pending) > 0 {
		c := s.pending[0]
		s.pending = s.pending[1:]
		if err := s.decide(ctx, c); err != nil {
			s.miss(c, err.Error(), "")
		}
	}

	s.skipLinks()

	if err := ctx.Err(); err != nil {
		return nil, err
	}
	disks := map[string]string{}
	for _, planned := range s.out.GetPaths() {
		for _, name := range Names(planned.GetPath()) { // the link may vanish too
			disks[name] = planned.GetPath().GetMountPoint()
		}
	}
	return s.out, p.Include(disks)
}

func (s *plan) load() (err error) {
	s.exclude = slices.Clone(s.req.GetExclude())
	if s.patterns, err = exclude.Parse(s.exclude); err != nil {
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

// resolvePending merges the candidates that lead to the same path.
func (s *plan) resolvePending() (err error) {
	named := s.pending
	s.pending = nil
	for _, c := range named {
		// The first check accesses no file, because a network file system may hang.
		var isLeftOut bool
		c.omission, isLeftOut = s.omissionOf(c)
		if s.mayResolve(c, isLeftOut) {
			isMatched := s.patterns.Excludes(c.path)
			c.err = s.resolve(c)
			if isMatched { // the real path may not match
				c.wanted = false
			}
		}
		s.enqueue(c)
	}

	s.patterns, err = exclude.Parse(s.exclude)
	return err
}

// mayResolve reports whether the links of a path matter, and can be read without the risk of hanging.
func (s *plan) mayResolve(c *candidate, isLeftOut bool) bool {
	if !isLeftOut {
		return true
	}
	return !s.isReserved(c) && !isNetwork(s.mounts.containing(c.path))
}

// isReserved reports whether a restore must not write to a path, or create a link to it.
func (s *plan) isReserved(c *candidate) bool {
	return isKernelPath(c.path) || hostpaths.IsSystem(c.path, c.directory) || inplace.Within(c.path, s.dataDir)
}

// decide adds a candidate to the response, or returns why it cannot be read.
func (s *plan) decide(ctx context.Context, c *candidate) error {
	if reason, isLeftOut := s.omissionOf(c); isLeftOut {
		s.omit(c, reason)
		return nil
	}
	if c.err != nil {
		return c.err
	}

	info, err := os.Lstat(c.path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if s.hasVanished(c, info) {
		s.missVanished(c)
		return nil
	}
	if info == nil && c.mustExist {
		s.miss(c, "it does not exist", vanishedHint)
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

// omissionOf reports whether a candidate is left out, whatever its files. The reason is empty if the user
// does not expect the path in a backup.
func (s *plan) omissionOf(c *candidate) (reason string, isLeftOut bool) {
	mount := s.mounts.containing(c.path)
	switch {
	case isKernelPath(c.path):
		return "", true
	case hostpaths.IsSystem(c.path, c.directory):
		return "it belongs to the operating system", true
	case inplace.Within(c.path, s.dataDir):
		return "it is in skein's data directory", true
	case !c.wanted:
		return cmp.Or(c.omission, "the Compose file excludes it"), true
	case s.patterns.Excludes(c.path):
		return "it matches --exclude", true
	case isNetwork(mount) && !c.included:
		return "it is on a network file system (" + mount.FSType + ")", true
	}
	return "", false
}

// hasVanished reports whether the files of a path are missing, as if its disk is not mounted. info is nil
// if the path does not exist.
func (s *plan) hasVanished(c *candidate, info fs.FileInfo) bool {
	for _, name := range Names(&skeinv1.SavedHostPath{Path: c.path, Uses: c.uses}) {
		// The user may have deleted the files of a service that was removed.
		disk := s.cfg.LastDisk(name)
		isNeeded := c.required || disk != "" && !s.mounts.has(disk)
		if isNeeded && s.cfg.Vanished(name) == name {
			return true
		}
	}

	disk, wasIncluded := s.record[c.path]
	lostDisk := wasIncluded && !s.mounts.has(disk)
	if info == nil {
		return lostDisk || wasIncluded && c.required
	}
	return lostDisk && info.IsDir() && isEmpty(c.path)
}

// covering returns the planned path that has the files of a candidate, or nil. A restore of a project
// replaces whole paths, so a path covers only the candidates of the projects that mount it.
func (s *plan) covering(c *candidate) *skeinv1.SavedHostPath {
	outer := s.containing(c)
	isForeign := func(use *skeinv1.HostPathUse) bool {
		return !slices.ContainsFunc(outer.GetUses(), func(other *skeinv1.HostPathUse) bool {
			return other.GetNamespace() == use.GetNamespace() && resolvedPath(other) == outer.GetPath()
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
	isSkipped := slices.ContainsFunc(saved.GetSkipped(), func(dir []byte) bool { return inplace.Within(c.path, string(dir)) })
	if isSkipped {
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
		Node: s.cfg.Node, Path: c.path, File: !info.IsDir(), MountPoint: s.mounts.containing(c.path).Mountpoint,
		Parents: parents, Uses: c.uses, Exclude: s.exclude,
	}
	planned := &skeinv1.PlannedHostPath{Path: saved}
	disks := s.skipBelow(saved)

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

	s.skipInOuter(c.path)
	for _, use := range outer.GetUses() {
		if !use.GetReadOnly() && inplace.Within(c.path, resolvedPath(use)) { // it writes to the candidate too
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
func (s *plan) skipBelow(saved *skeinv1.SavedHostPath) (disks []string) {
	if isBelow(s.dataDir, saved.GetPath()) {
		skip(saved, s.dataDir)
	}
	for _, c := range s.pending {
		if !c.wanted && isBelow(c.path, saved.GetPath()) {
			skip(saved, c.path)
		}
	}
	for _, m := range s.mounts.below(saved.GetPath()) {
		if inplace.Within(m.Mountpoint, s.dataDir) {
			continue
		}
		skip(saved, m.Mountpoint)
		if !isVirtual(m) {
			disks = append(disks, m.Mountpoint)
		}
	}

	for path, disk := range s.record {
		isLostDisk := isBelow(disk, saved.GetPath()) && disk == path && !s.mounts.has(disk)
		if isLostDisk {
			disks = append(disks, path)
		}
	}
	return disks
}

// skipInOuter keeps the planned path above a path from saving it.
func (s *plan) skipInOuter(path string) {
	if outer := s.outer(path); outer != nil {
		skip(outer.GetPath(), path)
	}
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
		Network: isNetwork(s.mounts.containing(c.path)),
	}
}

// miss also keeps the path above from saving whatever has taken the candidate's place. A restore would
// otherwise start services on that.
func (s *plan) miss(c *candidate, reason, hint string) {
	s.skipInOuter(c.path)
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
	if c.isOnlySource() || reason == "" {
		return
	}

	if s.isReserved(c) {
		for _, use := range c.uses {
			use.Links = nil
		}
	}
	s.out.Omitted = append(s.out.Omitted, s.unsaved(c, reason, ""))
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
