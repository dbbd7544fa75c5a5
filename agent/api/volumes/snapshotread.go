package volumes

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"path"
	"slices"
	"strings"
	"unicode/utf8"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/api/directories"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/internal/backup/tarcopy"
	"github.com/skein-dev/skein/internal/storage/damage"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// snapshotReadHandler implements VolumeSnapshotReadService.
type snapshotReadHandler struct {
	*Server
	skeinv1connect.UnimplementedVolumeSnapshotReadServiceHandler
}

// ReadSnapshot streams files from a snapshot. Until it has sent any data, it tries each node that has
// the snapshot.
func (h *snapshotReadHandler) ReadSnapshot(ctx context.Context, req *skeinv1.ReadSnapshotRequest, stream skeinv1connect.VolumeSnapshotReadServiceReadSnapshotServerStream) error {
	target, err := h.targetToRead(req)
	if err != nil {
		return err
	}
	if target.IsDirectory {
		return target.Read(ctx, pathOf(req), stream.Send)
	}

	local, nodes, err := h.locateSnapshot(req, target.Name)
	if err != nil {
		return err
	}

	sent := false
	send := func(chunk []byte) error {
		sent = true
		return stream.Send(&skeinv1.CopyOutResponse{Chunk: chunk})
	}

	var notices []string
	for _, node := range nodes {
		notices, err = h.readSnapshotOn(ctx, node, local, send)
		if err == nil || sent || isPathRefusal(err) || ctx.Err() != nil {
			break
		}
	}
	if err != nil {
		return err
	}

	for _, notice := range notices {
		if err := stream.Send(&skeinv1.CopyOutResponse{Notice: notice}); err != nil {
			return err
		}
	}
	return nil
}

// A pathRequest names a file in a snapshot.
type pathRequest interface {
	GetPath() string
	GetRawPath() []byte
}

func pathOf(req pathRequest) string { return cmp.Or(string(req.GetRawPath()), req.GetPath()) }

func (s *Server) targetToRead(req *skeinv1.ReadSnapshotRequest) (*directories.Target, error) {
	if err := checkReadRequest(req); err != nil {
		return nil, err
	}
	return s.Directories.Find(req.GetNamespace(), req.GetClaim(), req.GetSnapshot())
}

// locateSnapshot returns the request for the nodes that have a snapshot of a mirrored claim, and those nodes.
func (s *Server) locateSnapshot(req *skeinv1.ReadSnapshotRequest, claim string) (*skeinv1.ReadLocalSnapshotRequest, []string, error) {
	found, err := s.findSnapshotToRead(req, claim)
	if err != nil {
		return nil, nil, err
	}
	nodes, err := s.nodesToRead(found)
	if err != nil {
		return nil, nil, err
	}

	local := &skeinv1.ReadLocalSnapshotRequest{Volume: found.volume, Snapshot: found.ID, Path: pathOf(req)}
	if !utf8.ValidString(local.GetPath()) { // a node of 0.7.0 ignores RawPath, so Path must not select the root
		local.RawPath = req.GetRawPath()
		local.Path = validText(local.GetPath())
	}
	return local, nodes, nil
}

func checkReadRequest(req *skeinv1.ReadSnapshotRequest) error {
	name := pathOf(req)
	relative := path.Clean(strings.TrimLeft(name, "/"))
	switch {
	case req.GetClaim() == "":
		return backend.BadRequest("no claim specified")
	case req.GetSnapshot() == "":
		return backend.BadRequest("no snapshot specified")
	case len(relative) > tarcopy.MaxName:
		return backend.BadRequest("the path is longer than %d bytes", tarcopy.MaxName)
	case strings.ContainsRune(name, 0):
		return backend.BadRequest("the path %q contains a NUL character", name)
	case relative == ".." || strings.HasPrefix(relative, "../"):
		return backend.BadRequest("the path %q is outside the volume", name)
	}
	return nil
}

// A snapshotToRead is a ready snapshot of a claim.
type snapshotToRead struct {
	*storage.Snapshot
	claim   string
	volume  string // ID
	primary string // the volume's node
}

func (s *Server) findSnapshotToRead(req *skeinv1.ReadSnapshotRequest, claim string) (*snapshotToRead, error) {
	namespace := backend.NamespaceOrDefault(req.GetNamespace())
	claimArgs := claim + backend.NamespaceFlag(namespace)

	bound, err := s.claimAndVolume(namespace, claim)
	switch {
	case err != nil:
		return nil, err
	case bound.claim == nil:
		return nil, backend.NoSuchObject(&skeinv1.ObjectRef{Kind: object.KindPersistentVolumeClaim, Namespace: namespace, Name: claim})
	case bound.volume == nil:
		return nil, readRefusal("", "persistentvolumeclaim %q has no snapshots: no Pod has used it", claim)
	case !storage.IsManaged(bound.volume):
		return nil, readRefusal("", "persistentvolumeclaim %q has no snapshots: skein does not manage the data of volume %s", claim, bound.volume.Name)
	case !storage.OwnershipOf(bound.volume).Mirrored:
		hint := `convert it to a mirrored volume with "skein volume mirror ` + claimArgs + `"`
		return nil, readRefusal(hint, "persistentvolumeclaim %q is a directory volume, which has no snapshots", claim)
	}

	var snapshot *storage.Snapshot
	mirror := s.VolumeState(bound.volume).Mirror
	if mirror != nil {
		snapshot = mirror.SnapshotNamed(req.GetSnapshot())
	}

	hint := `list its snapshots with "skein volume snapshot ` + claimArgs + ` --list"`
	switch {
	case snapshot == nil:
		return nil, backend.Errorf(connect.CodeNotFound, backend.ExitFailed, hint,
			"persistentvolumeclaim %q has no snapshot %q", claim, req.GetSnapshot())
	case snapshot.Phase != storage.SnapshotReady:
		return nil, readRefusal("try again shortly", "snapshot %q of persistentvolumeclaim %q is still being taken", snapshot.Name, claim)
	case len(snapshot.Nodes) == 0:
		return nil, readRefusal(hint, "no node has snapshot %q of persistentvolumeclaim %q any more", snapshot.Name, claim)
	}
	return &snapshotToRead{Snapshot: snapshot, claim: claim, volume: bound.volume.Spec.CSI.VolumeHandle, primary: mirror.PrimaryNode()}, nil
}

func readRefusal(hint, format string, args ...any) error {
	return backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, hint, format, args...)
}

// nodesToRead returns the nodes that can read a snapshot. The primary is last, because a read there
// competes with the Pods' I/O.
func (s *Server) nodesToRead(snapshot *snapshotToRead) ([]string, error) {
	var mirrors, primary, unusable []string
	for _, node := range snapshot.Nodes {
		switch problem := s.readProblem(node); {
		case problem != "":
			unusable = append(unusable, fmt.Sprintf("%s (%s)", node, problem))
		case node == snapshot.primary:
			primary = append(primary, node)
		default:
			mirrors = append(mirrors, node)
		}
	}

	nodes := slices.Concat(mirrors, primary)
	if len(nodes) == 0 {
		return nil, readRefusal(`check the nodes with "skein node ls"; the snapshot can be read when one of these is ready`,
			"snapshot %q of persistentvolumeclaim %q is only on nodes that are unavailable: %s",
			snapshot.Name, snapshot.claim, strings.Join(unusable, ", "))
	}
	return nodes, nil
}

// readProblem returns why a node cannot read snapshots, or "".
func (s *Server) readProblem(name string) string {
	if status := backend.UnreadyStatus(s.Cfg.Consensus.Store(), name); status != "" {
		return status
	}
	if node, ok := s.Node(name); ok && core.StuckDisk(node) == core.DiskHangs {
		return "its disk " + core.DiskHangs
	}
	return ""
}

// isPathRefusal reports whether an error of readSnapshotOn is due to the path, so that any other
// node would return it too.
func isPathRefusal(err error) bool {
	if local, ok := errors.AsType[*backend.Error](err); ok {
		return local.Code == connect.CodeNotFound
	}
	return connect.CodeOf(err) == connect.CodeNotFound
}

func (s *Server) snapshotPeer(node string) skeinv1connect.VolumeSnapshotReadPeerServiceClient {
	const maxListing = 1 << 20
	httpClient := &http.Client{Transport: s.Cfg.Peers.Transport()}
	transport := connecthttp.NewTransport(httpClient, "http://"+node, connecthttp.WithReadMaxBytes(max(2*archiveChunk, maxListing)))
	return skeinv1connect.NewVolumeSnapshotReadPeerServiceClient(connect.NewClient(transport))
}

// readSnapshotOn makes a node read a snapshot, and passes the archive to send.
func (s *Server) readSnapshotOn(ctx context.Context, node string, req *skeinv1.ReadLocalSnapshotRequest, send func(chunk []byte) error) (notices []string, err error) {
	if node == s.Cfg.Name {
		return s.readLocalSnapshot(ctx, req, send)
	}

	remote, err := s.snapshotPeer(node).ReadLocalSnapshot(ctx, req)
	if err != nil {
		return nil, s.Unreachable(node, err)
	}
	defer func() { _ = remote.Close() }() // the result is already decided

	for {
		msg, err := remote.Receive()
		if errors.Is(err, io.EOF) {
			err = io.ErrUnexpectedEOF
		}
		if err != nil {
			return nil, s.Unreachable(node, err)
		}

		if msg.GetDone() {
			return msg.GetNotices(), nil
		}
		if err := send(msg.GetChunk()); err != nil {
			return nil, err
		}
	}
}

// readLocalSnapshot reads a snapshot on this node, and passes the archive to send. After an error,
// it withholds the data that it has buffered, unless the archive is complete.
func (s *Server) readLocalSnapshot(ctx context.Context, req *skeinv1.ReadLocalSnapshotRequest, send func(chunk []byte) error) ([]string, error) {
	var sendErr error
	chunks := writerFunc(func(all []byte) (int, error) {
		for part := range slices.Chunk(all, archiveChunk) {
			sendErr = send(slices.Clone(part))
			if sendErr != nil {
				return 0, sendErr
			}
		}
		return len(all), nil
	})
	out := bufio.NewWriterSize(chunks, archiveChunk)

	notices, err := s.Cfg.PackSnapshot(ctx, req.GetVolume(), req.GetSnapshot(), pathOf(req), out)
	switch {
	case sendErr != nil:
		return nil, sendErr
	case ctx.Err() != nil:
		return nil, ctx.Err()
	case err != nil:
		if _, isDamaged := errors.AsType[*damage.Error](err); isDamaged {
			_ = out.Flush() // the other files are usable, and the damage is the error to report
		}
		return nil, s.explainRead(ctx, err)
	}

	for i, notice := range notices {
		notices[i] = validText(notice)
	}
	return notices, out.Flush()
}

// explainRead converts the error of a read on this node.
func (s *Server) explainRead(ctx context.Context, err error) error {
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case errors.As(err, new(backend.CopyError)):
		return backend.Errorf(connect.CodeNotFound, backend.ExitFailed,
			"the path is relative to the volume's root, not to the container's", "in the snapshot, %s", validText(err.Error()))
	}
	return readRefusal("", "cannot read the snapshot on node %s: %s", s.Cfg.Name, validText(err.Error()))
}

// validText makes a text with file names fit for a message, whose strings must be valid UTF-8.
func validText(text string) string { return strings.ToValidUTF8(text, "\uFFFD") }

// snapshotReadPeerHandler implements VolumeSnapshotReadPeerService.
type snapshotReadPeerHandler struct {
	*Server
	skeinv1connect.UnimplementedVolumeSnapshotReadPeerServiceHandler
}

// ReadLocalSnapshot streams files from a snapshot on this node.
func (p *snapshotReadPeerHandler) ReadLocalSnapshot(ctx context.Context, req *skeinv1.ReadLocalSnapshotRequest, stream skeinv1connect.VolumeSnapshotReadPeerServiceReadLocalSnapshotServerStream) error {
	if err := p.RequireVoter(ctx); err != nil {
		return err
	}

	notices, err := p.readLocalSnapshot(ctx, req, func(chunk []byte) error {
		return stream.Send(&skeinv1.ReadLocalSnapshotResponse{Chunk: chunk})
	})
	if err != nil {
		return err
	}
	return stream.Send(&skeinv1.ReadLocalSnapshotResponse{Done: true, Notices: notices})
}
