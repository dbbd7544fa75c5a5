package pathmoves

import (
	"cmp"
	"context"
	"errors"
	"io"
	"maps"
	"os"
	"path"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/leader/pathmoves"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/placement"
	"github.com/skein-dev/skein/agent/volume/hostmove"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/project/inplace"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const (
	// syncTimeout is how long a node waits for its copy of a placement to show a step.
	syncTimeout      = 10 * time.Second
	progressInterval = 500 * time.Millisecond
)

var errMoveChanged = errors.New("the move has changed")

// A localHost changes the files of this node.
type localHost struct{ *Server }

// failure returns the error for a step that would fail again.
func failure(ctx context.Context, err error) error {
	if err == nil || ctx.Err() != nil {
		return errors.Join(ctx.Err(), err)
	}
	return backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, "", "%v", err)
}

// await returns the node's copy of a placement once it is on this node and satisfies ready.
func (h localHost) await(ctx context.Context, namespace string, ready func(*placement.ProjectPlacement) bool) (*placement.ProjectPlacement, error) {
	watch := h.Local().Changed(state.Selector{Kind: object.KindProjectPlacement})
	defer watch.Close()
	timeout := time.NewTimer(syncTimeout)
	defer timeout.Stop()

	for {
		p, err := object.PlacementOf(h.Local(), namespace)
		if err != nil || p != nil && p.Spec.Node == h.Cfg.Name && ready(p) {
			return p, err
		}

		select {
		case <-watch.C():
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-timeout.C:
			return nil, backend.Errorf(connect.CodeUnavailable, backend.ExitFailed, "", "node %s has not received the placement of project %s", h.Cfg.Name, namespace)
		}
	}
}

// resolve follows the links in a path as a mount does.
func (h localHost) resolve(name string) (string, error) {
	placements, err := object.PlacementsOn(h.Local(), h.Cfg.Name)
	if err != nil {
		return "", err
	}
	return hostmove.Resolve(name, placement.UntrustedIn(placements))
}

func (h localHost) inspect(ctx context.Context, req *skeinv1.InspectPathRequest) (*skeinv1.InspectPathResponse, error) {
	name := req.GetPath()
	p, err := h.await(ctx, req.GetNamespace(), func(p *placement.ProjectPlacement) bool { return req.GetBack() || p.Spec.Has(name) })
	if err != nil {
		return nil, err
	}
	if !req.GetBack() {
		if err := h.checkHasFiles(name); err != nil {
			return nil, err
		}
	}
	resolved, err := h.resolve(name)
	if err != nil {
		return nil, refuse("", "%v", err)
	}

	switch {
	case !req.GetUpload():
	case req.GetBack():
		if _, err := os.Lstat(resolved); err != nil {
			return nil, refuse("copy it there first", "%s does not exist on node %s", name, h.Cfg.Name)
		}
		return &skeinv1.InspectPathResponse{RealPath: resolved}, nil
	case h.checkIsData(p, name, resolved) == nil:
		if found := h.readIfSmall(name, resolved, req.GetWritten()); found != nil {
			return found, nil
		}
	}

	if err := h.checkUnshared(name, resolved, req.GetOthers()); err != nil {
		return nil, err
	}

	if req.GetBack() {
		free, err := hostmove.InspectTarget(resolved)
		if err != nil {
			return nil, refuse("", "%v", err)
		}
		return &skeinv1.InspectPathResponse{RealPath: resolved, FreeBytes: free}, nil
	}

	if err := h.checkIsData(p, name, resolved); err != nil {
		return nil, refuse("", "%v", err)
	}
	contents, err := hostmove.Inspect(ctx, resolved)
	if err != nil {
		return nil, refuse("", "%v", err)
	}
	return &skeinv1.InspectPathResponse{File: contents.File, Bytes: contents.Bytes, RealPath: resolved}, nil
}

// checkHasFiles refuses a path that has lost its files. Its service would start on an empty volume, and
// the problem would no longer be reported.
func (h localHost) checkHasFiles(name string) error {
	lost := h.Vanished(name)
	if lost == "" {
		return nil
	}
	return refuse(`mount its disk; or start its service, and see "skein status" for how to continue without the files`,
		"%s on node %s had files, and has vanished", lost, h.Cfg.Name)
}

// sharesFiles reports whether the mount of another path includes files of a resolved one. The mount of the
// root directory by a monitoring agent does not count.
func (h localHost) sharesFiles(resolved, other string) bool {
	theirs, err := h.resolve(other)
	if err != nil { // it cannot be mounted at present
		theirs = other
	}

	overlaps := inplace.Within(theirs, resolved) || inplace.Within(resolved, theirs)
	return overlaps && theirs != "/"
}

// checkUnshared refuses a path whose files others mount.
func (h localHost) checkUnshared(name, resolved string, others map[string]string) error {
	for _, other := range slices.Sorted(maps.Keys(others)) {
		if !h.sharesFiles(resolved, other) {
			continue
		}
		hint := "a volume belongs to one project; leave the path in place, or remove the other mount"
		if other == name {
			return refuse(hint, "%s also mounts %s", others[other], name)
		}
		return refuse(hint, "%s mounts %s, which shares files with %s", others[other], other, name)
	}
	return nil
}

// checkIsData returns an error for a path that the host or the project needs under its name.
func (h localHost) checkIsData(p *placement.ProjectPlacement, name, resolved string) error {
	directory, err := h.resolve(p.Spec.Directory)
	if err != nil {
		return err
	}
	dataDir, err := h.resolve(h.DataDir)
	if err != nil {
		return err
	}

	switch {
	case inplace.Within(directory, resolved):
		return errors.New(name + " contains the project's Compose file, so it cannot be renamed")
	case inplace.BelongsToHost(resolved, directory), resolved == p.Spec.Home:
		return errors.New(name + " belongs to the host, so it cannot be renamed")
	case inplace.Within(dataDir, resolved), inplace.Within(resolved, dataDir):
		return errors.New(name + " shares files with the agent's data directory")
	}
	return nil
}

// begin returns the volume of a step and whether it moves back. It excludes the steps of an earlier leader
// until unlock is called.
func (h localHost) begin(ctx context.Context, step *skeinv1.PathStep) (_ inplace.Volume, back bool, unlock func(), err error) {
	unlock, err = h.paths.Lock(ctx, []string{step.GetPath()})
	if err != nil {
		return inplace.Volume{}, false, nil, err
	}

	p, err := h.await(ctx, step.GetNamespace(), func(p *placement.ProjectPlacement) bool {
		move := p.Status.Move
		hasPath := slices.ContainsFunc(move.Held(), func(v inplace.Volume) bool { return v.Path == step.GetPath() })
		return hasPath && move.ID == step.GetMove() && string(move.Phase) == step.GetPhase()
	})
	if err != nil {
		unlock()
		return inplace.Volume{}, false, nil, err
	}

	v, _ := inplace.Containing(p.Status.Move.Volumes, step.GetPath())
	return v, p.Status.Move.Back, unlock, nil
}

func moveOf(v inplace.Volume) hostmove.Move {
	m := hostmove.Move{Path: inplace.OriginalOf(v.Aside), Aside: v.Aside}
	if v.File {
		m.FileName = path.Base(v.Path)
	}
	return m
}

func (h localHost) copyPath(ctx context.Context, req *skeinv1.CopyPathRequest, progress func(pathmoves.Progress)) (*skeinv1.FilledVolume, error) {
	if h.Disk == nil {
		return nil, refuse("", "the volumes of node %s do not support files", h.Cfg.Name)
	}
	v, _, unlock, err := h.begin(ctx, req.GetStep())
	if err != nil {
		return nil, err
	}
	defer unlock()

	var read atomic.Int64
	var caughtUp atomic.Bool
	defer reportEvery(progressInterval, func() { progress(pathmoves.Progress{Read: read.Load(), Total: v.Bytes, CaughtUp: caughtUp.Load()}) })()

	exportCtx, cancel := context.WithCancel(ctx)
	defer cancel()
	stopping := make(chan struct{})
	stopped := make(chan struct{})
	go func() {
		if h.followPhases(exportCtx, req.GetStep(), stopping, stopped) != nil {
			cancel()
		}
	}()

	filled, err := moveOf(v).Export(exportCtx, hostmove.Export{
		Volumes: h.Disk, ID: req.GetFill().GetVolume(), DeviceBytes: req.GetFill().GetDeviceBytes(),
		Stopping: stopping, Stopped: stopped, Progress: read.Store, CaughtUp: func() { caughtUp.Store(true) },
	})
	if err != nil {
		return nil, failure(exportCtx, err)
	}

	out := &skeinv1.FilledVolume{MomentUnixMs: h.Cfg.Now().UnixMilli(), Files: filled.Files, Bytes: filled.Bytes, ImageBytes: filled.ImageBytes}
	if filled.Warning != "" {
		out.Notices = []string{"the volume for " + v.Path + ": " + filled.Warning}
	}
	return out, nil
}

// followPhases closes the channels of a hostmove.Export. It fails if the move takes another way than to
// the phase Copying.
func (h localHost) followPhases(ctx context.Context, step *skeinv1.PathStep, stopping, stopped chan<- struct{}) error {
	watch := h.Local().Changed(state.Selector{Kind: object.KindProjectPlacement})
	defer watch.Close()
	noteStopping := sync.OnceFunc(func() { close(stopping) })

	for {
		p, err := object.PlacementOf(h.Local(), step.GetNamespace())
		if p == nil || !p.Status.Move.Active() || p.Status.Move.ID != step.GetMove() {
			return cmp.Or(err, errMoveChanged)
		}

		switch p.Status.Move.Phase {
		case inplace.Syncing:
		case inplace.Stopping:
			noteStopping()
		case inplace.Copying:
			noteStopping()
			close(stopped)
			return nil
		default:
			return errMoveChanged
		}

		select {
		case <-watch.C():
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func (h localHost) stage(ctx context.Context, step *skeinv1.PathStep, archive io.Reader) error {
	v, _, unlock, err := h.begin(ctx, step)
	if err != nil {
		return err
	}
	defer unlock()

	return failure(ctx, moveOf(v).Stage(ctx, archive))
}

func (h localHost) settle(ctx context.Context, step *skeinv1.PathStep) ([]string, error) {
	v, back, unlock, err := h.begin(ctx, step)
	if err != nil {
		return nil, err
	}
	defer unlock()

	m := moveOf(v)
	var displaced string
	switch {
	case step.GetPhase() == string(inplace.Placing):
		displaced, err = m.Place()
	case back:
		err = m.CancelStage()
	default:
		displaced, err = m.CancelExport()
	}
	if err != nil || displaced == "" {
		return nil, failure(ctx, err)
	}
	return []string{"something had been created at " + m.Path + ", and was renamed to " + displaced}, nil
}

// pipe passes the output of write to read, and returns the error that has caused the other, if both fail.
func pipe(write func(io.Writer) error, read func(io.Reader) error) error {
	r, w := io.Pipe()
	written := make(chan error, 1)
	go func() {
		err := write(w)
		written <- err
		w.CloseWithError(err)
	}()

	readErr := read(r)
	if readErr == nil { // the writer may have padding left
		_, _ = io.Copy(io.Discard, r) // write returns the same error
	}
	_ = r.Close() // always nil

	if err := <-written; err != nil && !errors.Is(err, io.ErrClosedPipe) {
		return err
	}
	return readErr
}

// reportEvery calls report periodically until stop is called.
func reportEvery(interval time.Duration, report func()) (stop func()) {
	done := make(chan struct{})
	stopped := make(chan struct{})
	go func() {
		defer close(stopped)
		ticker := time.NewTicker(interval)
		defer ticker.Stop()
		for {
			select {
			case <-ticker.C:
				report()
			case <-done:
				return
			}
		}
	}()

	return func() {
		close(done)
		<-stopped
	}
}
