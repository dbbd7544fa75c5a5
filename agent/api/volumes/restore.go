package volumes

import (
	"cmp"
	"context"
	"errors"
	"io"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect/v2"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/store"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// maxArchives is how many archives make a volume: a full one and its changes.
const maxArchives = 2

// RestoreVolume brings the data of a backup to a node as a new volume, and gives that to the claim
// once it is whole: until then nothing has changed.
func (b *backups) RestoreVolume(ctx context.Context, stream skeinv1connect.VolumeBackupServiceRestoreVolumeServerStream) (*skeinv1.RestoreVolumeResponse, error) {
	if err := backend.Need(ctx, backend.RoleEdit); err != nil {
		return nil, err
	}
	first, err := stream.Receive()
	if err != nil {
		return nil, missingFirst(err)
	}
	start := first.GetStart()
	if start.GetClaim() == "" || start.GetFrom() == "" && (start.GetArchives() < 1 || start.GetArchives() > maxArchives) {
		return nil, backend.BadRequest("the first message must say which claim gets the data, and where that is")
	}
	ns := backend.NamespaceOr(start.GetNamespace())
	want := store.RestoredVolume{Namespace: ns, Claim: start.GetClaim(), ID: "pvc-" + b.Cfg.UID(), Replace: start.GetReplace()}
	if err := b.Store.CheckRestore(want); err != nil {
		return nil, err
	}
	fill := &skeinv1.FillVolumeStart{Volume: want.ID, Archives: start.GetArchives(), From: start.GetFrom()}
	if start.GetFrom() != "" {
		of, id, other := strings.Cut(start.GetFrom(), "/")
		if !other {
			of, id = start.GetClaim(), start.GetFrom()
		}
		fill.From = id
		if fill.Target, _, err = b.target(ns, of); err != nil {
			return nil, err
		}
		if start.GetIdentity() != "" {
			fill.Target.Identity = start.GetIdentity()
		}
	}
	if want.Node, err = b.nodeFor(ctx, ns, start); err != nil {
		return nil, err
	}
	filled, err := b.fill(ctx, want.Node, fill, first, stream.Receive)
	if err != nil {
		return nil, err
	}
	want.Size, want.Class, want.Manifest = filled.GetSize(), filled.GetStorageClass(), filled.GetManifest()
	begun := b.Cfg.Now()
	done, err := b.Store.GiveVolume(ctx, want)
	if err != nil {
		return nil, err
	}
	if done.Guessed {
		filled.Notices = append(filled.Notices, "the backup does not tell the access mode of its claim, as it is of an older build: the new claim is ReadWriteOnce, and several Pods on its node can write there. If only one may, as of a database, make the claim as ReadWriteOncePod first, and restore into it")
	}
	if most := cmp.Or(time.Duration(start.GetWaitMs())*time.Millisecond, restartWait); len(done.Pods) > 0 && most > 0 {
		waits, err := b.awaitRestarted(ctx, ns, start.GetClaim(), len(done.Pods), begun, most)
		if err != nil {
			return nil, err
		}
		if waits != "" {
			filled.Notices = append(filled.Notices, "its Pods are not ready after "+most.String()+": waiting for "+waits)
		}
	}
	return &skeinv1.RestoreVolumeResponse{Filled: filled, Node: want.Node, Volume: want.ID, Replaced: done.Old, Made: done.Made, Pods: done.Pods}, nil
}

func missingFirst(err error) error {
	if errors.Is(err, io.EOF) {
		return backend.BadRequest("the first message must say which claim gets the data")
	}
	return err
}

// nodeFor picks the node that gets the data: the one that was asked for, that of the claim's data,
// or that with the most room for more volumes, as the Pods that use this one may have others.
func (b *backups) nodeFor(ctx context.Context, namespace string, start *skeinv1.RestoreVolumeStart) (string, error) {
	h, err := b.held(namespace, start.GetClaim())
	if err != nil {
		return "", err
	}
	has := ""
	if h.volume != nil {
		has = storage.VolumeNode(h.volume)
	}
	var open []*corev1.Node
	for _, row := range b.Cfg.Consensus.Store().List(object.KindNode, "", "") {
		node, err := object.Decode[corev1.Node](row)
		if err != nil {
			return "", err
		}
		ready := core.NodeCondition(node, corev1.NodeReady).Status == corev1.ConditionTrue
		switch {
		case node.Name == start.GetNode() && !ready:
			return "", backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, "see \"skein node ls\"", "node %s is not ready", node.Name)
		case node.Name == start.GetNode(), start.GetNode() == "" && node.Name == has && ready:
			return node.Name, nil
		case ready && !node.Spec.Unschedulable:
			open = append(open, node)
		}
	}
	switch {
	case start.GetNode() != "":
		return "", backend.NoSuchObject(&skeinv1.ObjectRef{Kind: object.KindNode, Name: start.GetNode()})
	case len(open) == 0:
		return "", backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, "see \"skein node ls\"", "no node is ready to take the data")
	}
	there, err := (&people{Server: b.Server}).ListVolumes(ctx, &skeinv1.ListVolumesRequest{})
	if err != nil {
		return "", err
	}
	return roomiest(open, b.Cfg.Peers.Health(), there.GetVolumes()), nil
}

// roomiest names the node whose disk has the most room beyond what the volumes there may still grow by.
func roomiest(nodes []*corev1.Node, health map[string]backend.Health, volumes []*skeinv1.VolumeInfo) string {
	growth := map[string]int64{}
	for _, v := range volumes {
		if v.GetKeptUntil() == 0 && !v.GetRemoving() {
			growth[v.GetNode()] += max(0, v.GetSizeBytes()-v.GetUsedBytes())
		}
	}
	room := func(n *corev1.Node) int64 {
		disk := float64(n.Status.Capacity.StorageEphemeral().Value())
		return int64(disk*(1-health[n.Name].Disk)) - growth[n.Name]
	}
	return slices.MaxFunc(nodes, func(a, b *corev1.Node) int { return cmp.Compare(room(a), room(b)) }).Name
}

// fill has a node make a volume of what comes.
func (s *Server) fill(ctx context.Context, node string, start *skeinv1.FillVolumeStart, first *skeinv1.RestoreVolumeRequest, receive func() (*skeinv1.RestoreVolumeRequest, error)) (*skeinv1.FilledVolume, error) {
	if node == s.Cfg.Name {
		return s.fillHere(ctx, start, func() (*skeinv1.FillVolumeRequest, error) {
			msg, err := receive()
			return &skeinv1.FillVolumeRequest{Chunk: msg.GetChunk(), Next: msg.GetNext()}, err
		})
	}
	remote, err := s.nodeBackups(node).FillVolume(ctx)
	if err != nil {
		return nil, s.Unreachable(node, err)
	}
	for msg := (&skeinv1.FillVolumeRequest{Start: start, Chunk: first.GetChunk()}); ; {
		if err := remote.Send(msg); err != nil {
			break // the answer tells why
		}
		if start.GetTarget() != nil {
			break // nothing else is needed
		}
		next, err := receive()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return nil, err // ends the other one by its context
		}
		msg = &skeinv1.FillVolumeRequest{Chunk: next.GetChunk(), Next: next.GetNext()}
	}
	answer, err := remote.CloseAndReceive()
	if err != nil {
		return nil, s.Unreachable(node, err)
	}
	return answer.GetFilled(), nil
}

func (s *Server) fillHere(ctx context.Context, start *skeinv1.FillVolumeStart, receive func() (*skeinv1.FillVolumeRequest, error)) (*skeinv1.FilledVolume, error) {
	in := &incoming{receive: receive}
	archives := make([]io.Reader, start.GetArchives())
	for i := range archives {
		archives[i] = &oneArchive{in: in, number: i}
	}
	out, err := s.Cfg.Backups.Fill(ctx, start, archives)
	return out, failed(err)
}

// incoming are archives in the messages of one stream.
type incoming struct {
	receive func() (*skeinv1.FillVolumeRequest, error)
	now     int // the archive that rest is of
	rest    []byte
}

// oneArchive reads one of them. Those before it have been read to their ends, or are passed by.
type oneArchive struct {
	in     *incoming
	number int
}

func (o *oneArchive) Read(b []byte) (int, error) {
	for o.in.now < o.number || o.in.now == o.number && len(o.in.rest) == 0 {
		msg, err := o.in.receive()
		if err != nil {
			if errors.Is(err, io.EOF) { // it may say more than that
				err = io.EOF
			}
			return 0, err
		}
		if msg.GetNext() {
			o.in.now++
		}
		o.in.rest = msg.GetChunk()
	}
	if o.in.now > o.number {
		return 0, io.EOF
	}
	n := copy(b, o.in.rest)
	o.in.rest = o.in.rest[n:]
	return n, nil
}

// BackupPeerHandler answers other agents about backups of volumes here.
type BackupPeerHandler struct {
	*Server
	skeinv1connect.UnimplementedVolumeBackupPeerServiceHandler
}

// ArchiveVolume streams a volume.
func (p *BackupPeerHandler) ArchiveVolume(ctx context.Context, req *skeinv1.ArchiveVolumeRequest, stream skeinv1connect.VolumeBackupPeerServiceArchiveVolumeServerStream) error {
	if err := p.FromVoter(ctx); err != nil {
		return err
	}
	return p.archiveHere(ctx, req.GetSource(), stream.Send)
}

// FillVolume makes a volume.
func (p *BackupPeerHandler) FillVolume(ctx context.Context, stream skeinv1connect.VolumeBackupPeerServiceFillVolumeServerStream) (*skeinv1.FillVolumeResponse, error) {
	if err := p.FromVoter(ctx); err != nil {
		return nil, err
	}
	first, err := stream.Receive()
	if err != nil {
		return nil, missingFirst(err)
	}
	if n := first.GetStart().GetArchives(); first.GetStart().GetVolume() == "" || n < 0 || n > maxArchives {
		return nil, backend.BadRequest("the first message must name the volume")
	}
	out, err := p.fillHere(ctx, first.GetStart(), stream.Receive)
	if err != nil {
		return nil, err
	}
	return &skeinv1.FillVolumeResponse{Filled: out}, nil
}

// StoreVolume makes a backup in a bucket.
func (p *BackupPeerHandler) StoreVolume(ctx context.Context, req *skeinv1.StoreVolumeRequest) (*skeinv1.StoreVolumeResponse, error) {
	if err := p.FromVoter(ctx); err != nil {
		return nil, err
	}
	out, err := p.Cfg.Backups.Store(ctx, req)
	return out, failed(err)
}
