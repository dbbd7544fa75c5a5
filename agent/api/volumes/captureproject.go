package volumes

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	"golang.org/x/sync/errgroup"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/internal/backup/backupsource"
	"github.com/skein-dev/skein/internal/backup/blocks"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// stallTimeout is how long a node may send nothing, which means that a disk hangs. It exceeds the limit of
// a hook.
const stallTimeout = 45 * time.Minute

var errStalled = fmt.Errorf("the node has made no progress for %v; a disk may hang", stallTimeout)

func (s *ProjectReader) nodeProjects(node string) skeinv1connect.ProjectBackupPeerServiceClient {
	transport := connecthttp.NewTransport(&http.Client{Transport: s.Cfg.Peers.Transport()}, "http://"+node, connecthttp.WithReadMaxBytes(2*blocks.MaxSize))
	return skeinv1connect.NewProjectBackupPeerServiceClient(connect.NewClient(transport))
}

// PlanPaths asks a node how to save its host paths.
func (s *ProjectReader) PlanPaths(ctx context.Context, node string, req *skeinv1.PlanPathsRequest) (*skeinv1.PlanPathsResponse, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, stallTimeout, errStalled)
	defer cancel()

	if node != s.Cfg.Name {
		out, err := s.nodeProjects(node).PlanPaths(ctx, req)
		if err != nil {
			return nil, s.Unreachable(node, err)
		}
		return out, nil
	}
	return startPipe(ctx, func(ctx context.Context, caller stream[skeinv1.PlanPathsResponse, struct{}]) error {
		out, err := s.Local.Plan(ctx, req)
		if err != nil {
			return backupError(err)
		}
		return caller.Send(out)
	}).Receive()
}

// A Capture selects data that is read at one instant, on any nodes.
type Capture struct {
	// Groups may name several claims of one consistency group.
	Groups []backupsource.Group
	Paths  []*skeinv1.PlannedHostPath
	Key    *blocks.Key

	MaxPause time.Duration
	// AllowUnfrozen is as in CaptureProjectStart. It applies only if all data is on one node.
	AllowUnfrozen bool
}

// An Archive is a consistency group or a host path whose blocks are stored.
type Archive struct {
	Group backupsource.Group // zero for a host path
	Path  *skeinv1.PlannedHostPath
	// Write appends the blocks to sink. The path in its result is nil for a group.
	Write func(sink blocks.Sink) (*skeinv1.SavedVolume, *skeinv1.SavedHostPath, error)
}

// CaptureProject passes the blocks of the data's files to sink. It then calls use, which must write the
// archives in their order. pause is for how long Pods were frozen. If that would exceed the limit, the
// error is a backupsource.ErrBusy. The caller must have authorized the request.
func (s *ProjectReader) CaptureProject(ctx context.Context, c Capture, sink blocks.Sink, use func(archives []Archive, pause time.Duration) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	nodes, err := s.planCapture(c, sink)
	if err != nil {
		return err
	}

	shared := newGate()
	defer shared.close()
	meter := backupsource.MeterOf(ctx)
	for _, n := range nodes {
		n.cancel = cancel
		n.receiver = &blockReceiver{
			sink: sink, gate: shared, allowFrames: n.start.GetAllowFrames(), meter: meter, estimate: func() int64 { return 0 }, sum: sha256.New(),
		}
		if err := n.open(ctx); err != nil {
			return err
		}
		defer n.close()
	}

	if err := storeAll(nodes); err != nil {
		return err
	}
	var archives []Archive
	var pause time.Duration
	for _, n := range nodes {
		archives = append(archives, n.archives()...)
		pause = max(pause, n.pause)
	}
	return use(archives, pause)
}

// planCapture divides the data among its nodes.
func (s *ProjectReader) planCapture(c Capture, sink blocks.Sink) (nodes []*nodeCapture, _ error) {
	_, acceptsFrames := sink.(blocks.FrameSink)
	on := func(name string) *nodeCapture {
		if i := slices.IndexFunc(nodes, func(n *nodeCapture) bool { return n.name == name }); i >= 0 {
			return nodes[i]
		}

		// See WriteBlocks for the frames.
		start := &skeinv1.CaptureProjectStart{BlockKey: c.Key[:], AllowFrames: acceptsFrames && s.NodeIsVoter(name), MaxPauseMs: c.MaxPause.Milliseconds()}
		nodes = append(nodes, &nodeCapture{ProjectReader: s, name: name, start: start})
		return nodes[len(nodes)-1]
	}

	included := map[string]bool{}     // claims
	withMirrored := map[string]bool{} // nodes
	for _, group := range c.Groups {
		if included[group.Namespace+"/"+group.Claim] {
			continue
		}
		req, volume, err := s.groupRequest(group)
		if err != nil {
			return nil, err
		}
		if err := s.checkDisk(volume, copyTolerates); err != nil {
			return nil, err
		}

		req.Others = slices.DeleteFunc(req.GetOthers(), func(src *skeinv1.BackupSource) bool { return included[src.GetClaim()] })
		n := on(storage.VolumeNode(volume))
		n.groups = append(n.groups, group)
		n.start.Groups = append(n.start.Groups, req)
		for _, src := range append([]*skeinv1.BackupSource{req.GetSource()}, req.GetOthers()...) {
			included[src.GetClaim()] = true
			if s.isMirroredSource(src) {
				withMirrored[n.name] = true
			}
		}
	}
	for _, path := range c.Paths {
		n := on(path.GetPath().GetNode())
		n.start.Paths = append(n.start.Paths, path)
	}

	slices.SortFunc(nodes, func(a, b *nodeCapture) int { return strings.Compare(a.name, b.name) })
	for _, n := range nodes {
		n.start.Joint = len(nodes) > 1
		n.start.FreezeMirrored = len(withMirrored) > 1
		n.start.AllowUnfrozen = c.AllowUnfrozen && len(nodes) == 1
	}
	return nodes, nil
}

func (s *ProjectReader) isMirroredSource(src *skeinv1.BackupSource) bool {
	namespace, claim, _ := strings.Cut(src.GetClaim(), "/")
	volume := s.VolumeOf(namespace, claim)
	return volume != nil && storage.OwnershipOf(volume).Mirrored
}

// storeAll receives the nodes' blocks, and lets them take each step together.
func storeAll(nodes []*nodeCapture) error {
	err := together(nodes, (*nodeCapture).receiveStep)
	for err == nil {
		step := nodes[0].step
		if slices.ContainsFunc(nodes, func(n *nodeCapture) bool { return n.step != step }) {
			return errors.New("the nodes are at different steps of the backup")
		}

		switch step {
		case skeinv1.CaptureStep_CAPTURE_STEP_STORED:
			return nil
		case skeinv1.CaptureStep_CAPTURE_STEP_READ, skeinv1.CaptureStep_CAPTURE_STEP_READY:
			// The hooks and the freeze take a lock on each node. Two backups must take them in the same order.
			err = inTurn(nodes, (*nodeCapture).advance)
		default:
			err = together(nodes, (*nodeCapture).advance)
		}
	}
	return err
}

func together(nodes []*nodeCapture, do func(*nodeCapture) error) error {
	var group errgroup.Group
	for _, n := range nodes {
		group.Go(func() error {
			err := do(n)
			if err != nil {
				n.cancel(err) // thaws the Pods on the other nodes
			}
			return err
		})
	}
	return group.Wait()
}

func inTurn(nodes []*nodeCapture, do func(*nodeCapture) error) error {
	for _, n := range nodes {
		if err := do(n); err != nil {
			return err
		}
	}
	return nil
}

// A nodeCapture is the caller's side of CaptureProject.
type nodeCapture struct {
	*ProjectReader
	name   string
	start  *skeinv1.CaptureProjectStart
	groups []backupsource.Group // in the order of start.Groups

	stream   stream[captureRequest, captureResponse]
	close    func()
	cancel   context.CancelCauseFunc
	cause    func() error // why the capture was canceled, or nil
	receiver *blockReceiver

	step  skeinv1.CaptureStep
	pause time.Duration
}

func (n *nodeCapture) open(ctx context.Context) error {
	n.cause = func() error { return context.Cause(ctx) }
	if n.name == n.Cfg.Name {
		n.stream = startPipe(ctx, n.serveCapture)
		n.close = func() {}
		return n.send(&captureRequest{Start: n.start})
	}

	remote, err := n.nodeProjects(n.name).CaptureProject(ctx)
	if err != nil {
		return n.explain(err)
	}
	n.stream = remote
	n.close = func() { _ = remote.Close() } // the result is already decided
	return n.send(&captureRequest{Start: n.start})
}

// explain prefers the failure that has canceled the capture, which may be that of another node.
func (n *nodeCapture) explain(err error) error {
	if cause := n.cause(); cause != nil {
		return cause
	}
	if errors.Is(err, io.EOF) {
		err = io.ErrUnexpectedEOF
	}
	if failure, ok := errors.AsType[*connect.Error](err); ok && failure.Code() == connect.CodeAborted {
		return newBusyError(failure.Message())
	}
	if errors.Is(err, backupsource.ErrBusy) {
		return newBusyError(err.Error())
	}
	if n.name == n.Cfg.Name {
		return err
	}
	return n.Unreachable(n.name, err)
}

// A busyError is a backupsource.ErrBusy that a node has reported. It wraps a backend.Error, so that the
// user sees its message.
type busyError struct{ error }

func newBusyError(message string) error {
	return busyError{backend.Errorf(connect.CodeAborted, backend.ExitFailed, "", "%s", message)}
}

func (e busyError) Unwrap() []error { return []error{e.error, backupsource.ErrBusy} }

func (n *nodeCapture) send(m *captureRequest) error {
	if err := n.stream.Send(m); err != nil && !errors.Is(err, io.EOF) { // Receive reports the cause of an EOF
		return n.explain(err)
	}
	return nil
}

// receive handles blocks until the node reports a step or the end of an archive.
func (n *nodeCapture) receive() (*captureResponse, error) {
	for {
		stall := time.AfterFunc(stallTimeout, func() { n.cancel(errStalled) })
		m, err := n.stream.Receive()
		stall.Stop()
		if err != nil {
			return nil, n.explain(err)
		}
		if m.GetBlocks() == nil {
			return m, nil
		}

		answer, err := n.receiver.receive(m.GetBlocks())
		if err != nil || m.GetBlocks().GetSaved() != nil {
			return m, err
		}
		if answer == nil {
			continue
		}
		if err := n.send(&captureRequest{Blocks: answer}); err != nil {
			return nil, err
		}
	}
}

// advance lets the node continue to its next step.
func (n *nodeCapture) advance() error {
	if err := n.send(&captureRequest{}); err != nil {
		return err
	}
	return n.receiveStep()
}

func (n *nodeCapture) receiveStep() error {
	m, err := n.receive()
	n.step = m.GetStep()
	n.pause = time.Duration(m.GetPauseMs()) * time.Millisecond
	return err
}

func (n *nodeCapture) archives() (archives []Archive) {
	write := func(sink blocks.Sink) (*skeinv1.SavedVolume, *skeinv1.SavedHostPath, error) {
		n.receiver.sink = sink
		m, err := n.receive()
		if err == nil && m.GetBlocks().GetSaved() == nil {
			err = errors.New("the node has not sent an archive")
		}
		return m.GetBlocks().GetSaved(), m.GetPath(), err
	}

	for _, group := range n.groups {
		archives = append(archives, Archive{Group: group, Write: write})
	}
	for _, path := range n.start.GetPaths() {
		archives = append(archives, Archive{Path: path, Write: write})
	}
	return archives
}
