// Package mirror manages a node's copies of mirrored volumes. It keeps the mirror process running
// and configured, relays between that process and the leader, and mounts the volumes whose primary
// is this node. runtime/volume/mirror/DESIGN.md describes the design.
package mirror

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"reflect"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/auth/identity"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/volume/freeze"
	"github.com/skein-dev/skein/agent/volume/mirror/process"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/signals/notify"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/volume/mirror/blockdev"
)

// Leader is the leader's side of mirrored volumes.
type Leader interface {
	ProposeMirror(context.Context, *skeinv1.ProposeMirrorRequest) (*skeinv1.ProposeMirrorResponse, error)
	ReportMirrors(context.Context, *skeinv1.ReportMirrorsRequest) (*skeinv1.ReportMirrorsResponse, error)
	JoinCut(context.Context, *skeinv1.JoinCutRequest) (*skeinv1.JoinCutResponse, error)
}

// Pods are the Pods of this node.
type Pods interface {
	// VolumeUsed reports whether a Pod uses the volume or may be about to.
	VolumeUsed(ctx context.Context, id string) (bool, error)
	// VolumeInContainer reports whether a running container may have the volume mounted.
	VolumeInContainer(ctx context.Context, id string) (bool, error)
	// VolumeStopping reports whether containers that use the volume should stop, and returns the
	// shortest of their grace periods.
	VolumeStopping(id string) (grace time.Duration, stopping bool)
	// VolumeChanged wakes the Pods that use a volume.
	VolumeChanged(id string)
}

// Config holds the dependencies of a Supervisor.
type Config struct {
	Name string // this node's name
	// Images is the directory of the copies, and RunDir a directory in memory. Neither is created
	// until the node has a mirrored volume.
	Images string
	RunDir string
	// DiskPresent returns an error while the disk that holds Images is not mounted.
	DiskPresent  func() error
	ShimDir      string
	CgroupParent string
	// Program is the binary that runs the mirror process. It defaults to the running binary.
	Program string
	Version string // of Program
	// DiskSpace returns the usable and the free bytes of the disk that holds Images. It may be nil.
	DiskSpace func() (size, free int64, err error)
	// FreeSpace starts to delete what the node does not need from that disk. It may be nil.
	FreeSpace func()
	// CanReserve reports whether that disk's file system can set space aside for later writes, and
	// returns its type. It may be nil.
	CanReserve func() (ok bool, fsType string)
	// Keeps reports whether unassigned copies of a volume must stay, because the cluster does not know
	// the volume. It may be nil.
	Keeps func(id string) bool
	// Warn records a warning Event about this node.
	Warn func(reason, message string)

	Store  *state.Store // the node's local state
	Synced <-chan struct{}
	// Leader returns the name of the current leader and a client for it.
	Leader    func() (string, Leader)
	Identity  func() identity.Delegation
	Pods      Pods
	Converter Converter
	Stager    Stager
	// Hooks returns the Pods whose hooks run around a snapshot.
	Hooks func() freeze.Pods
	// PrepareImage pulls and unpacks a container image.
	PrepareImage func(ctx context.Context, reference, digest string) error
	// LeaseGroups returns the cgroups to which a Pod's lease applies.
	LeaseGroups func(pod string) ([]string, error)
	Now         func() time.Time
	Logger      *slog.Logger
}

// A Supervisor manages the copies on one node. It is also their volume.Backend.
type Supervisor struct {
	cfg Config
	log *slog.Logger

	wake   notify.Signal // wakes syncLoop and all mounts
	report notify.Signal // wakes sendReports
	needed notify.Signal // wakes keepProcess: the mirror process may have to be started
	pull   notify.Signal // wakes pullImages: the standby images have changed
	differ notify.Signal // wakes nameDifferingFiles
	filled notify.Signal // wakes watchFull

	updated notify.Signal // wakes syncLoop: the state of some copies has changed
	mounted notify.Signal // wakes keepWriteBack
	damaged notify.Signal // wakes locateDamage

	// starting is held while copies are prepared or discarded, so that a copy is not discarded while
	// its volume is being assigned again. It is acquired before mu.
	starting       sync.Mutex
	reserveChecked bool // guarded by starting
	cannotReserve  bool // guarded by starting
	// deleting is held while snapshots are deleted.
	deleting sync.Mutex

	// These two fields belong to readAssignment. The row is not newer than the assignment.
	assignment    *storage.VolumeAssignment
	assignmentRow *state.Row

	// mu guards the following fields, and some fields of each mount and conversion. All maps are
	// keyed by volume ID.
	mu sync.Mutex

	// These fields follow the leader's assignment.
	assigned map[string]storage.NodeMirror // nil until the local state is synced
	deleted  map[string]time.Time
	problems map[string]string // why a copy cannot be started
	desired  *process.Desired  // the result of the last plan

	client *client // nil while there is no connection to the mirror process
	// copies is the status from the mirror process. It is nil while that is unknown, and empty if
	// there is no process. It is replaced, never modified.
	copies  map[string]mirrorstate.Status
	changed chan struct{}      // closed and replaced when copies changes
	samples map[string]samples // of the primaries among copies
	// differing has the results of nameDifferingFiles. It is replaced, never modified.
	differing map[mirrorKey]differingFiles
	located   map[string]location // of the primaries with damaged blocks

	diskTight   bool                  // as of the last report; see tightPercent
	onDisk      map[string]bool       // as of the last scan
	retired     []storage.RetiredCopy // as of the last scan
	mounts      map[string]*mount
	conversions map[string]*conversion
	cuts        map[string]*cut // the volumes of one cut share an entry
	reverts     map[string]revertOutcome

	writeBackProblem string // see setWriteBackError

	reads   int // the number of ReadSnapshot calls in progress
	backups int // the number of ReadGroup calls in progress

	// When the host shuts down, the volumes are first unmounted, and then the copies are stopped.
	// ReplaceProcess takes the same steps.
	unmounting bool
	stopped    bool
	shutDown   bool // from Shutdown until Resume

	// oldProcess is the version of the mirror process, if it is not Config.Version. It changes only
	// while copies is nil or there is no process.
	oldProcess string
}

// New returns a Supervisor. Call Run to start it.
func New(cfg Config) *Supervisor {
	cfg.Program = cmp.Or(cfg.Program, "/proc/self/exe")

	return &Supervisor{
		cfg:         cfg,
		log:         cfg.Logger.With("component", "mirror"),
		wake:        notify.New(),
		report:      notify.New(),
		needed:      notify.New(),
		pull:        notify.New(),
		differ:      notify.New(),
		filled:      notify.New(),
		updated:     notify.New(),
		mounted:     notify.New(),
		damaged:     notify.New(),
		located:     map[string]location{},
		changed:     make(chan struct{}),
		mounts:      map[string]*mount{},
		conversions: map[string]*conversion{},
		cuts:        map[string]*cut{},
		reverts:     map[string]revertOutcome{},
	}
}

// syncInterval is how often a node with mirrored volumes checks its mounts and its certificate.
const syncInterval = 2 * time.Second

// Run supervises until ctx is done. The processes and the mounts remain.
func (s *Supervisor) Run(ctx context.Context) error {
	if err := s.removeReadDevices(); err != nil {
		s.log.Warn("cannot remove the device of a snapshot", "err", err)
	}

	var loops sync.WaitGroup

	// A process that has outlived the previous agent needs its proposals relayed even before the
	// local state is synced.
	loops.Go(func() { s.keepProcess(ctx) })
	loops.Go(func() { s.keepWriteBack(ctx) })

	select {
	case <-ctx.Done():
	case <-s.cfg.Synced:
		loops.Go(func() { s.sendReports(ctx) })
		loops.Go(func() { s.pullImages(ctx) })
		loops.Go(func() { s.syncLoop(ctx) })
		loops.Go(func() { s.watchFull(ctx) })
		go s.nameDifferingFiles(ctx) // not awaited: it may be blocked on a volume
		go s.locateDamage(ctx)       // likewise
	}

	loops.Wait()
	return nil
}

// syncLoop calls sync after each change until ctx is done.
func (s *Supervisor) syncLoop(ctx context.Context) {
	watch := s.cfg.Store.Changed(state.Selector{Kind: object.KindVolumeAssignment})
	defer watch.Close()

	skipIdle := false
	for {
		active := s.sync(ctx, skipIdle)

		var again <-chan time.Time
		if active {
			again = time.After(syncInterval)
		}

		skipIdle = true
		select {
		case <-ctx.Done():
			return
		case <-s.wake.C():
			skipIdle = false
		case <-watch.C():
		case <-s.updated.C():
		case <-again:
		}
	}
}

// sync configures the mirror process and wakes the mounts, except for the idle ones if skipIdle is
// set. It reports whether the node has any mirrored volumes or reads. It does no I/O on them.
func (s *Supervisor) sync(ctx context.Context, skipIdle bool) (active bool) {
	assignment, err := s.readAssignment()
	if err != nil {
		s.log.Warn("cannot read this node's volumes", "err", err)
		return true
	}
	assigned := assignment.Mirrors

	s.starting.Lock()
	desired, problems := s.plan(assigned)

	s.mu.Lock()
	reassigned := !reflect.DeepEqual(assigned, s.assigned)
	if reassigned || !maps.Equal(problems, s.problems) {
		s.report.Notify()
	}
	if !maps.Equal(standbyImages(assigned, s.cfg.Name), standbyImages(s.assigned, s.cfg.Name)) {
		s.pull.Notify()
	}
	changed := !reflect.DeepEqual(desired, s.desired)
	s.assigned = assigned
	s.deleted = assignment.Deleted
	s.problems = problems
	s.desired = desired
	client := s.client
	s.mu.Unlock()
	s.starting.Unlock()

	if desired != nil {
		s.configure(client, desired, changed)
	}
	s.syncConversions(ctx)
	s.syncCuts(ctx)
	s.forgetReverts()
	hasMounts := s.syncMounts(ctx, skipIdle)
	reading := desired != nil && desired.Reading
	return hasMounts || len(assigned) > 0 || reading
}

// readAssignment returns the node's assignment, which must not be modified. Its Mirrors are never nil.
// Only syncLoop calls it.
func (s *Supervisor) readAssignment() (*storage.VolumeAssignment, error) {
	// Before there is such a row, the assignment is part of the Node.
	row, exists := s.cfg.Store.Get(state.Key{Kind: object.KindVolumeAssignment, Name: s.cfg.Name})
	if exists && row == s.assignmentRow {
		return s.assignment, nil
	}

	assignment, err := object.VolumeAssignmentOf(s.cfg.Store, s.cfg.Name)
	if err != nil {
		return nil, err
	}
	if assignment.Mirrors == nil {
		assignment.Mirrors = map[string]storage.NodeMirror{}
	}

	s.assignmentRow = row
	s.assignment = assignment
	return assignment, nil
}

// configure sends desired to the mirror process if it has changed or the connection is new. If
// client is nil, configure requests a process instead, provided that there are volumes or reads.
func (s *Supervisor) configure(client *client, desired *process.Desired, changed bool) {
	if client == nil {
		if len(desired.Volumes) > 0 || desired.Reading {
			s.needed.Notify()
		}
		return
	}

	wasConfigured := client.configured.Swap(true)
	if changed || !wasConfigured {
		// An error ends the connection, and the next one starts over.
		_ = client.send(process.Request{Desired: desired})
	}
}

// plan returns the configuration of the mirror process, and the problems of the copies that it
// leaves out. The configuration is nil while it is unknown which copies are running. The caller
// holds s.starting.
func (s *Supervisor) plan(assigned map[string]storage.NodeMirror) (*process.Desired, map[string]string) {
	s.mu.Lock()
	copies := s.copies
	stopped := s.stopped
	reading := s.reads > 0
	s.mu.Unlock()

	problems := map[string]string{}
	if copies == nil {
		return nil, problems
	}

	desired := &process.Desired{
		Node:    s.cfg.Name,
		Peers:   map[string]process.Peer{},
		Volumes: make(map[string]mirrorstate.Record, len(assigned)),
		Options: make(map[string]process.Options, len(assigned)),
		Reading: reading,
		Updates: true,
	}
	prepareHost := sync.OnceValue(s.prepareHost)
	for _, id := range slices.Sorted(maps.Keys(assigned)) {
		entry := assigned[id]
		if entry.Remove || stopped {
			continue
		}

		status, running := copies[id]
		if !running {
			err := prepareHost()
			if err == nil {
				err = s.prepare(id, entry)
			}
			if err != nil {
				problems[id] = err.Error()
				continue
			}
		} else if !status.Blank && supersedes(entry.Record, status.Record, s.cfg.Name) {
			continue // the copy must stop before prepare can make room for the new image
		}

		desired.Volumes[id] = entry.Record
		desired.Options[id] = process.Options{
			Room:            s.roomPolicy(entry.Room),
			KeepOverwritten: entry.KeepOverwritten,
			SafeResync:      entry.SafeResync,
			Unreserved:      entry.Unreserved,
		}
		s.addPeers(desired.Peers, slices.Concat(entry.Record.Members, status.Record.Members))
	}

	if len(desired.Volumes) > 0 {
		desired.Identity = s.cfg.Identity()
	}
	return desired, problems
}

// prepareHost checks that copies can be started, and creates their directory.
func (s *Supervisor) prepareHost() error {
	if err := s.cfg.DiskPresent(); err != nil {
		return err
	}
	if err := blockdev.Supported(); err != nil {
		return err
	}

	if err := os.MkdirAll(s.cfg.Images, 0o700); err != nil {
		return err
	}
	s.warnUnlessReserving()
	return nil
}

// prepare makes room for a copy that is about to be started.
func (s *Supervisor) prepare(id string, entry storage.NodeMirror) error {
	if err := s.adoptStaged(id, entry.Record); err != nil {
		return fmt.Errorf("adopt the volume's image: %w", err)
	}
	return s.retireIfSuperseded(id, entry)
}

// addPeers adds the other nodes among members to peers. It omits those without a readable Node.
func (s *Supervisor) addPeers(peers map[string]process.Peer, members []mirrorstate.Member) {
	for _, member := range members {
		if _, known := peers[member.Node]; known || member.Node == s.cfg.Name {
			continue
		}

		row, ok := s.cfg.Store.Get(state.Key{Kind: object.KindNode, Name: member.Node})
		if !ok {
			continue
		}
		node, err := object.Decode[corev1.Node](row)
		if err != nil {
			continue
		}

		peers[member.Node] = process.Peer{
			Address: node.Annotations[object.AnnotationAdvertise],
			Key:     node.Annotations[object.AnnotationKey],
		}
	}
}

// setCopies records the status from the mirror process.
func (s *Supervisor) setCopies(copies map[string]mirrorstate.Status) {
	s.mu.Lock()
	defer s.mu.Unlock()

	wasKnown := s.copies != nil
	isKnown := copies != nil
	same := wasKnown == isKnown && maps.EqualFunc(copies, s.copies, sameState)
	s.noteWaits()
	s.copies = copies
	s.samples = recordSamples(s.samples, copies, time.Now())
	s.noteDamage()
	if same {
		return
	}

	close(s.changed)
	s.changed = make(chan struct{})
	s.updated.Notify()
	s.report.Notify()
	s.differ.Notify()
	s.filled.Notify()
}

// await waits until done returns true. It calls done with s.mu held, whenever s.copies has changed.
func (s *Supervisor) await(ctx context.Context, done func() bool) error {
	for {
		s.mu.Lock()
		ok := done()
		changed := s.changed
		s.mu.Unlock()
		if ok {
			return nil
		}

		select {
		case <-changed:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// sameState compares two statuses without their counters.
func sameState(a, b mirrorstate.Status) bool {
	return a.Record.Revision == b.Record.Revision &&
		a.Epoch == b.Epoch &&
		a.Size == b.Size &&
		a.Blank == b.Blank &&
		a.Partial == b.Partial &&
		a.Restored == b.Restored &&
		a.Failed == b.Failed &&
		a.Problem == b.Problem &&
		a.ResyncPaused == b.ResyncPaused &&
		a.Transferring == b.Transferring &&
		a.Full == b.Full &&
		a.Damage.Blocks == b.Damage.Blocks &&
		a.Damage.Repaired == b.Damage.Repaired &&
		a.Damage.Served == b.Damage.Served &&
		a.Snapshots.SameState(b.Snapshots) &&
		slices.EqualFunc(a.Mirrors, b.Mirrors, sameMirrorState)
}

func sameMirrorState(a, b mirrorstate.Mirror) bool {
	return a.Problem == b.Problem && a.Total == b.Total && a.Repaired == b.Repaired &&
		a.Differences.Unrepaired == b.Differences.Unrepaired &&
		slices.Equal(a.Differences.Offsets, b.Differences.Offsets)
}

// sleep waits for d. It returns false if ctx is done first.
func sleep(ctx context.Context, d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()

	select {
	case <-timer.C:
		return true
	case <-ctx.Done():
		return false
	}
}
