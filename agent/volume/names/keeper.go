// Package names keeps the files with which a node's volumes name themselves, and records which images
// start on their data. It reports the data that the node's assignment lacks to the leader, and
// protects that data unless the leader knows it.
package names

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/signals/notify"
	"github.com/skein-dev/skein/internal/storage/volumename"
	"github.com/skein-dev/skein/internal/storage/volumename/namemsg"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const (
	// syncInterval is how often an idle node reports. Such a sync lists four directories, and opens
	// no assigned volume.
	syncInterval = 30 * time.Second
	// minInterval limits the syncs while many volumes change. It is also the first backoff.
	minInterval   = 500 * time.Millisecond
	reportTimeout = 10 * time.Second
	maxWrites     = 16
)

// Leader is the leader's side of the names.
type Leader interface {
	ReportNames(context.Context, *skeinv1.ReportNamesRequest) (*skeinv1.ReportNamesResponse, error)
	RecordRuns(context.Context, *skeinv1.RecordRunsRequest) (*skeinv1.RecordRunsResponse, error)
}

// A Disk stores the volumes. volume.Store implements it.
type Disk interface {
	// Present returns an error while the disk is not mounted.
	Present() error
	// Filled reports whether this process has created a volume for a restore or an import. Such a
	// volume exists before its PersistentVolume.
	Filled(id string) bool
}

// Config holds the dependencies of a Keeper.
type Config struct {
	Node string
	Dir  string // of the volumes
	Disk Disk   // if nil, the node stores nothing, and its reports are empty
	// Origin returns the cluster's present history.
	Origin func() volumename.Origin

	Store  *state.Store // the node's local state
	Synced <-chan struct{}
	// Leader returns a client for the leader, or nil if there is none.
	Leader        func() Leader
	LeaderChanged func() <-chan struct{}
	// Running returns the node's running containers.
	Running func(context.Context) ([]Container, error)

	Now    func() time.Time
	Logger *slog.Logger
}

// A Keeper keeps the names and records of one node.
type Keeper struct {
	cfg  Config
	log  *slog.Logger
	wake notify.Signal

	// Only Run uses these fields.
	assignment        *storage.VolumeAssignment
	assignmentVersion uint64
	version           uint64 // of the leader's last response
	podsChanged       bool   // since observeRunning last had nothing left to do

	// starting has a *sync.Mutex for each project, so that replicas record their image only once.
	starting sync.Map

	// writing is a lock for the files and for the following fields. It is acquired before mu.
	writing     chan struct{}
	directories []directory
	names       map[string]volumename.Name // from the leader, by volume ID
	named       map[string]fs.FileInfo     // the files that are up to date, by the path of their directory

	mu         sync.Mutex
	projects   map[string]volumename.Project // as on disk; nil until it has been read
	unreported bool                          // the leader may lack some of projects
	awaited    bool                          // an assigned volume has no directory yet
	known      map[string]bool               // see Keeps
}

// New returns a Keeper. Call Run to start it.
func New(cfg Config) *Keeper {
	return &Keeper{
		cfg: cfg, log: cfg.Logger.With("component", "names"), wake: notify.New(), podsChanged: true,
		writing: make(chan struct{}, 1), named: map[string]fs.FileInfo{}, unreported: true,
	}
}

// Keeps reports whether this node's unassigned data of a volume must stay. That is so until the leader
// confirms that the cluster has the volume, or has deleted it.
func (k *Keeper) Keeps(id string) bool {
	k.mu.Lock()
	defer k.mu.Unlock()

	return k.cfg.Disk != nil && !k.known[id]
}

// Run syncs until ctx is done.
func (k *Keeper) Run(ctx context.Context) error {
	select {
	case <-ctx.Done():
		return nil
	case <-k.cfg.Synced:
	}

	assignments := k.cfg.Store.Changed(state.Selector{Kind: object.KindVolumeAssignment})
	defer assignments.Close()
	pods := k.cfg.Store.Changed(state.Selector{Kind: object.KindPod})
	defer pods.Close()

	var lastWarning string
	backoff := minInterval
	for {
		select {
		case <-pods.C():
			k.podsChanged = true
		default:
		}

		leaderChanged := k.cfg.LeaderChanged()
		settled, err := k.sync(ctx)
		if err != nil && ctx.Err() == nil && err.Error() != lastWarning {
			lastWarning = err.Error()
			k.log.Warn("cannot update the names of volumes", "err", err)
		}

		delay := syncInterval
		if settled && err == nil {
			backoff = minInterval
			lastWarning = ""
		} else {
			delay = backoff
			backoff = min(2*backoff, syncInterval)
		}

		select {
		case <-ctx.Done():
			return nil
		case <-time.After(minInterval):
		}
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(delay - minInterval):
			continue
		case <-assignments.C():
		case <-leaderChanged:
		case <-k.wake.C():
		}
		backoff = minInterval
	}
}

// sync reports to the leader, and writes the names that it returns. settled is false if the sync should
// be repeated soon.
func (k *Keeper) sync(ctx context.Context) (settled bool, err error) {
	req := &skeinv1.ReportNamesRequest{Version: k.version}
	var empty []string
	var observeErr error
	if k.cfg.Disk != nil {
		empty, err = k.scan(ctx, req)
		if err != nil {
			return false, err
		}
		observeErr = k.observeRunning(ctx)
	}

	res, reportErr := k.report(ctx, req)
	if res == nil {
		k.log.Debug("cannot report the names of volumes", "err", reportErr) // usually, there is no leader
		return false, observeErr
	}
	if k.cfg.Disk == nil {
		return !res.GetNeedProjects(), nil
	}

	k.setKnown(slices.Concat(res.GetKnown(), empty))
	complete, err := k.applyResponse(ctx, res)
	return complete && !res.GetNeedProjects(), errors.Join(observeErr, err)
}

// scan lists the directories, and adds the unassigned ones to req. empty has the volumes that have such
// a directory, but no data in any.
func (k *Keeper) scan(ctx context.Context, req *skeinv1.ReportNamesRequest) (empty []string, _ error) {
	unlock, err := k.lock(ctx)
	if err != nil {
		return nil, err
	}
	defer unlock()

	// The assignment is read first. Otherwise a directory that is being deleted could seem unassigned.
	if err := errors.Join(k.readAssignment(), k.load()); err != nil {
		return nil, err
	}
	if err := k.listDirectories(); err != nil {
		return nil, err
	}

	hasData := map[string]bool{}
	for _, dir := range k.directories {
		if dir.assignedIn(k.assignment) {
			continue
		}

		data := dir.describe(k.cfg.Dir)
		hasData[dir.id] = hasData[dir.id] || data != nil
		unnamed := data.GetName() == nil
		switch {
		case data == nil:
		case unnamed && dir.isStaged():
			req.Staged = append(req.Staged, dir.id)
		case unnamed && k.cfg.Disk.Filled(dir.id): // its PersistentVolume is about to be created
		default:
			req.Unassigned = append(req.Unassigned, data)
		}
	}

	maps.DeleteFunc(hasData, func(_ string, has bool) bool { return has })
	return slices.Collect(maps.Keys(hasData)), nil
}

// readAssignment decodes the assignment if it has changed. The caller holds writing.
func (k *Keeper) readAssignment() error {
	var version uint64
	if row, exists := k.cfg.Store.Get(state.Key{Kind: object.KindVolumeAssignment, Name: k.cfg.Node}); exists {
		version = row.Version
	}
	if k.assignment != nil && version == k.assignmentVersion {
		return nil
	}

	assignment, err := object.VolumeAssignmentOf(k.cfg.Store, k.cfg.Node)
	if err != nil {
		return err
	}
	k.assignment = assignment
	k.assignmentVersion = version
	k.forgetChangedFiles() // a directory may be replaced by another with the same path
	return nil
}

// forgetChangedFiles marks the files as outdated that were replaced, modified or removed since they
// were written. The caller holds writing.
func (k *Keeper) forgetChangedFiles() {
	maps.DeleteFunc(k.named, func(dir string, written fs.FileInfo) bool {
		now, err := statName(dir)
		return err != nil || !os.SameFile(written, now) || !written.ModTime().Equal(now.ModTime())
	})
}

func statName(dir string) (fs.FileInfo, error) { return os.Lstat(filepath.Join(dir, volumename.File)) }

// listDirectories updates k.directories. The caller holds writing.
func (k *Keeper) listDirectories() error {
	if err := k.cfg.Disk.Present(); err != nil {
		return err
	}
	directories, err := listDirectories(k.cfg.Dir)
	if err != nil {
		return err
	}

	named := map[string]fs.FileInfo{}
	for _, dir := range directories {
		if file := k.named[dir.path]; file != nil {
			named[dir.path] = file
		}
	}
	k.directories = directories
	k.named = named
	return nil
}

var errNoLeader = errors.New("there is no leader")

// report adds the records of projects to req if the leader may lack some, and sends it. The response
// is nil after an error.
func (k *Keeper) report(ctx context.Context, req *skeinv1.ReportNamesRequest) (*skeinv1.ReportNamesResponse, error) {
	leader := k.cfg.Leader()
	if leader == nil {
		return nil, errNoLeader
	}

	k.mu.Lock()
	req.HasProjects = k.unreported
	k.unreported = false
	if req.GetHasProjects() {
		for _, project := range k.projects {
			req.Projects = append(req.Projects, namemsg.Project(project))
		}
	}
	k.mu.Unlock()

	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	res, err := leader.ReportNames(ctx, req)

	if err != nil || res.GetNeedProjects() {
		k.mu.Lock()
		k.unreported = true
		k.mu.Unlock()
	}
	if err != nil {
		return nil, err
	}
	return res, nil
}

func (k *Keeper) setKnown(ids []string) {
	known := map[string]bool{}
	for _, id := range ids {
		known[id] = true
	}

	k.mu.Lock()
	defer k.mu.Unlock()
	k.known = known
}

// applyResponse stores what the leader has returned. complete is false while a volume has no directory.
func (k *Keeper) applyResponse(ctx context.Context, res *skeinv1.ReportNamesResponse) (complete bool, _ error) {
	unlock, err := k.lock(ctx)
	if err != nil {
		return false, err
	}
	defer unlock()

	var errs []error
	for _, project := range res.GetForget() {
		errs = append(errs, k.forget(project))
	}

	if res.GetVersion() != k.version {
		k.setNames(res.GetNames())
		for _, project := range res.GetProjects() {
			errs = append(errs, k.merge(namemsg.ProjectOf(project)))
		}
		if errors.Join(errs...) == nil {
			k.version = res.GetVersion()
		}
	}

	missing := maps.Clone(k.names)
	for _, dir := range k.directories {
		delete(missing, dir.id)
	}
	k.mu.Lock()
	k.awaited = len(missing) > 0
	k.mu.Unlock()

	errs = append(errs, k.writeNames(""))
	return len(missing) == 0, errors.Join(errs...)
}

// setNames replaces the names, and marks the files as outdated that may differ. The caller holds writing.
func (k *Keeper) setNames(messages map[string]*skeinv1.VolumeName) {
	names := map[string]volumename.Name{}
	for id, message := range messages {
		names[id] = namemsg.NameOf(message)
	}

	for _, dir := range k.directories {
		if !reflect.DeepEqual(names[dir.id], k.names[dir.id]) {
			delete(k.named, dir.path)
		}
	}
	k.forgetChangedFiles()
	k.names = names
}

// writeNames updates the outdated files of a project's volumes, or of all if project is empty. The
// caller holds writing.
func (k *Keeper) writeNames(project string) error {
	outdated := slices.DeleteFunc(slices.Clone(k.directories), func(dir directory) bool {
		name, hasName := k.names[dir.id]
		selected := project == "" || name.Project == project
		return !hasName || !selected || k.named[dir.path] != nil
	})

	// Concurrent syncs share the commits of the file system's journal.
	var writes errgroup.Group
	writes.SetLimit(maxWrites)
	files := make([]fs.FileInfo, len(outdated))
	errs := make([]error, len(outdated))
	for i, dir := range outdated {
		writes.Go(func() error {
			files[i], errs[i] = k.writeName(dir.path, k.names[dir.id])
			return nil
		})
	}
	_ = writes.Wait() // errs has the results

	for i, dir := range outdated {
		if errs[i] == nil {
			k.named[dir.path] = files[i]
		}
	}
	wasRenamed := func(err error) bool { return errors.Is(err, fs.ErrNotExist) }
	return errors.Join(slices.DeleteFunc(errs, wasRenamed)...)
}

// writeName adds the images that have run to a name from the leader, stores it, and returns the file.
func (k *Keeper) writeName(dir string, name volumename.Name) (fs.FileInfo, error) {
	stored, _ := volumename.Read(dir) // a damaged file is replaced
	name.Ran = stored.Ran

	if name.Deleted { // the leader no longer has the claim, and later images do not run on this data
		name.Source = stored.Source
		name.Annotations = stored.Annotations
	} else {
		name.Ran = name.Ran.Merge(k.runsOf(name.Project))
	}
	if err := volumename.Write(dir, name); err != nil {
		return nil, err
	}
	if err := clearStaged(dir); err != nil {
		return nil, err
	}
	return statName(dir)
}

// lock acquires writing.
func (k *Keeper) lock(ctx context.Context) (unlock func(), _ error) {
	select {
	case k.writing <- struct{}{}:
		return func() { <-k.writing }, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}
