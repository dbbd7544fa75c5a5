package volumes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect/v2"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/projectop"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/store/volumeops"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// maxArchives is the maximum number of archives that a volume can be restored from: one full and
// one incremental archive.
const maxArchives = 2

// discardTimeout limits how long a failed restore tries to record its leftover volumes.
const discardTimeout = 10 * time.Second

// RestoreVolume restores a claim, or its consistency group, from a stream or a bucket.
func (b *backupHandler) RestoreVolume(ctx context.Context, stream skeinv1connect.VolumeBackupServiceRestoreVolumeServerStream) (*skeinv1.RestoreVolumeResponse, error) {
	first, err := stream.Receive()
	if err != nil {
		return nil, missingFirst(err)
	}
	start := first.GetStart()
	if start.GetClaim() == "" || start.GetFrom() == "" && (start.GetArchives() < 1 || start.GetArchives() > maxArchives) {
		return nil, backend.BadRequest("the first message must name the claim and the source of the data")
	}
	if start.GetFrom() != "" {
		return b.RestoreClaims(ctx, start)
	}
	in := &archiveStream{pending: first.GetChunk(), receive: func() (*skeinv1.FillVolumeRequest, error) {
		msg, err := stream.Receive()
		return &skeinv1.FillVolumeRequest{Chunk: msg.GetChunk(), Next: msg.GetNext()}, err
	}}
	archives := make([]io.Reader, start.GetArchives())
	for i := range archives {
		archives[i] = &archiveReader{in: in, number: i}
	}
	return b.RestoreClaims(ctx, start, archives...)
}

// RestoreClaims restores a backup from start.From, or from archives if From is empty. It creates a
// volume for each claim on one node, then binds all claims in one transaction. No claim changes
// before that transaction. RestoreClaims must run on the leader, and the caller must have
// authorized the request.
func (s *Server) RestoreClaims(ctx context.Context, start *skeinv1.RestoreVolumeStart, archives ...io.Reader) (_ *skeinv1.RestoreVolumeResponse, err error) {
	work := s.workOn("a restore", start.GetNamespace(), start.GetClaim())
	work.IfStuck = true
	ctx, end, err := s.BeginDataWork(ctx, work)
	if err != nil {
		return nil, err
	}
	defer func() { err = end(err) }()

	restore := volumeops.Restore{Namespace: backend.NamespaceOrDefault(start.GetNamespace()), Replace: start.GetReplace(), NodeIsOff: start.GetNodeIsOff()}
	restore.Cluster = s.Cfg.Cluster.ID
	restore.CurrentData = start.GetCurrentData()
	plan, err := s.planRestore(ctx, restore.Namespace, start, archives)
	if err != nil {
		return nil, err
	}
	for _, src := range plan.sources {
		if t := projectop.TrialOfClaim(s.Cfg.Consensus.Store(), restore.Namespace, src.claim); t != nil && t.Closed && !t.Stuck {
			return nil, backend.TrialRefusal(t) // the backup's group differs from the present one
		}
		restore.Volumes = append(restore.Volumes, volumeops.RestoredVolume{Claim: src.claim, ID: "pvc-" + s.Cfg.UID()})
	}
	restore.Replace = restore.Replace || s.onlyLostData(restore)
	stranded, err := s.Store.Volumes().CheckRestore(restore)
	if err != nil {
		if out := s.justRestored(restore, start.GetClaim()); out != nil {
			return out, nil
		}
		return nil, err
	}
	if len(stranded) > 0 && start.NodeIsOff != nil {
		return nil, backend.Errorf(connect.CodeFailedPrecondition, backend.ExitUnsafe, "if the node is off and will stay off, add --node-is-off",
			"%s; nothing was changed", strandedText(stranded[0]))
	}
	placement, err := s.placeRestore(ctx, restore, start.GetNode(), plan.sources)
	if err != nil {
		return nil, err
	}
	defer placement.Release()
	restore.Node = placement.Node

	unprotect := s.protectStaged(restore.Volumes)
	defer unprotect()

	g := &groupRestore{claim: start.GetClaim(), restore: restore, placement: placement, omitted: plan.omitted(placement.Related)}
	g.filled, err = s.fillAll(ctx, &g.restore, plan.sources)
	if err == nil {
		err = s.reserveImages(ctx, &g.restore, placement)
	}
	var done volumeops.RestoreResult
	startedAt := s.Cfg.Now()
	if err == nil {
		g.markCompanions()
		done, err = s.Store.Volumes().BindRestored(ctx, g.restore)
	}
	if err != nil {
		restore.Volumes = restore.Volumes[:len(g.filled)]
		s.discard(ctx, restore)
		return nil, err
	}
	return s.reportRestore(ctx, g, done, startedAt, cmp.Or(time.Duration(start.GetWaitMs())*time.Millisecond, restartWait))
}

// A groupRestore is the restore of claims that are read from one backup and placed on one node.
type groupRestore struct {
	claim     string // the claim that the request names
	restore   volumeops.Restore
	placement backend.RestorePlacement
	filled    []*skeinv1.FilledVolume // in the order of restore.Volumes
	omitted   []string                // claims of the same Pods that are not restored
}

// markCompanions records which of the filled volumes the request did not name.
func (g *groupRestore) markCompanions() {
	for i, f := range g.filled {
		if v := &g.restore.Volumes[i]; v.Claim != g.claim {
			v.With = &storage.GroupRestore{Claim: g.claim, At: time.UnixMilli(f.GetMomentUnixMs()).UTC(), Files: f.GetFiles(), Bytes: f.GetBytes()}
		}
	}
}

// reportRestore waits for the Pods that the binding at startedAt has restarted, and returns the response.
func (s *Server) reportRestore(ctx context.Context, g *groupRestore, done volumeops.RestoreResult, startedAt time.Time, timeout time.Duration) (*skeinv1.RestoreVolumeResponse, error) {
	out := restoreResponse(g.claim, g.restore, g.filled, done)
	notices := slices.Concat(g.placement.Warnings, done.Warnings)
	// An import has no claim of origin, and fills one claim at a time.
	if len(g.omitted) > 0 && out.GetFilled().GetClaim() != "" {
		notices = append(notices, fmt.Sprintf("this restore did not include %s, which the same Pods use; data from different points in "+
			"time may be inconsistent", strings.Join(g.omitted, ", ")))
	}
	var replaced []string
	for i, c := range done.Claims {
		replaced = append(replaced, c.Old)
		if text := s.replacedSnapshotsNotice(g.restore.Volumes[i].Claim, c.Old); text != "" {
			notices = append(notices, text)
		}
	}
	if risk := s.RetentionRisk(ctx, replaced...); risk != "" {
		out.ReplacedAtRisk = true
		notices = append(notices, "the replaced data "+risk)
	}
	waiting, err := s.awaitPods(ctx, g.restore, done, startedAt, timeout)
	if err != nil {
		return nil, err
	}
	out.Filled.Notices = slices.Concat(out.Filled.Notices, notices, waiting)
	out.Mirrored = new(s.becomesMirrored(g.restore.Namespace, g.claim))
	return out, nil
}

// replacedSnapshotsNotice names the snapshots of a claim's previous volume, or returns "".
func (s *Server) replacedSnapshotsNotice(claim, old string) string {
	v := s.volumeNamed(old)
	if v == nil {
		return ""
	}
	snapshots, _ := s.snapshotsOf(v) // "volume ls" reports a decoding error
	if len(snapshots) == 0 {
		return ""
	}

	var names []string
	for _, snapshot := range snapshots {
		names = append(names, snapshot.GetName())
	}
	return fmt.Sprintf("the snapshots of claim %s (%s) stay with the replaced volume %s, and will be deleted with it",
		claim, strings.Join(names, ", "), old)
}

// fillAll creates the volumes being restored and sets their properties from the backup. If it fails,
// it still returns the volumes that were created.
func (s *Server) fillAll(ctx context.Context, restore *volumeops.Restore, sources []restoreSource) (filled []*skeinv1.FilledVolume, err error) {
	for i, src := range sources {
		v := &restore.Volumes[i]
		archives, err := src.open()
		if err != nil {
			return filled, backupError(err)
		}
		start := &skeinv1.FillVolumeStart{Volume: v.ID, Target: src.target, From: src.id, Archives: int32(len(archives)), Staged: src.staged}
		if start.DeviceBytes, err = s.deviceSizeFor(*restore, *v, archives); err != nil {
			return filled, err
		}

		untrack := s.trackFill(restore, v)
		result, err := s.fillOn(ctx, restore.Node, start, archives)
		untrack()
		if err != nil {
			return filled, err
		}

		recordFill(v, result, start.GetDeviceBytes())
		filled = append(filled, result)
	}
	return filled, nil
}

// recordFill sets the properties of v from the result of a fill that requested a device of a size.
func recordFill(v *volumeops.RestoredVolume, result *skeinv1.FilledVolume, deviceBytes int64) {
	if result.GetImageBytes() > 0 {
		v.ImageSize = deviceBytes
	}
	v.Size = result.GetSize()
	v.Bytes = result.GetBytes()
	v.Class = result.GetStorageClass()
	v.Manifest = result.GetManifest()
}

// discard makes the node delete the volumes left by a failed restore.
func (s *Server) discard(ctx context.Context, restore volumeops.Restore) {
	if len(restore.Volumes) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), discardTimeout)
	defer cancel()
	if err := s.Store.Volumes().DiscardRestored(ctx, restore); err != nil {
		s.Log.Warn("failed to discard volumes of failed restore", "node", restore.Node, "volume", restore.Volumes[0].ID, "err", err)
	}
}

// restoreResponse builds the response to a restore. The named claim is described in the top-level
// fields, and the rest of its group in Others.
func restoreResponse(named string, restore volumeops.Restore, filled []*skeinv1.FilledVolume, done volumeops.RestoreResult) *skeinv1.RestoreVolumeResponse {
	out := &skeinv1.RestoreVolumeResponse{Node: restore.Node, Pods: done.Pods}
	for i, v := range restore.Volumes {
		c := done.Claims[i]
		if c.Guessed {
			filled[i].Notices = append(filled[i].Notices, "the backup is from an older version and does not record the claim's access mode. The new "+
				"claim is ReadWriteOnce, so several Pods on the same node can write to it. To allow only "+
				"one Pod, as a database requires, first create the claim as ReadWriteOncePod and then restore into it")
		}
		if c.Mirrored && restore.NoRoom != "" {
			filled[i].Notices = append(filled[i].Notices, noRoomNotice(restore, v.Claim))
		}
		if v.Claim == named {
			out.Filled = filled[i]
			out.Volume = v.ID
			out.Replaced = c.Old
			out.Made = c.Created
		} else {
			out.Others = append(out.Others, &skeinv1.RestoredClaim{Claim: v.Claim, Filled: filled[i], Volume: v.ID, Replaced: c.Old, Made: c.Created})
		}
	}
	return out
}

// awaitPods waits for the Pods that a restore has restarted. It returns notices about those that are
// not ready in time.
func (s *Server) awaitPods(ctx context.Context, restore volumeops.Restore, done volumeops.RestoreResult, startedAt time.Time, timeout time.Duration) ([]string, error) {
	if len(done.Stranded) > 0 {
		pod := done.Stranded[0]
		return []string{fmt.Sprintf(`%s; if the node is off and will stay off, run "skein node rm %s" to let the Pod start with the restored data`, strandedText(pod), pod.Spec.NodeName)}, nil
	}
	if len(done.Pods) == 0 || timeout <= 0 {
		return nil, nil
	}
	var claims []string
	for _, v := range restore.Volumes {
		claims = append(claims, v.Claim)
	}
	waiting, err := s.awaitRestarted(ctx, restore.Namespace, claims, len(done.Pods), startedAt, timeout)
	if err != nil || waiting == "" {
		return nil, err
	}
	return []string{"the claim's Pods are not ready after " + timeout.String() + ": waiting for " + waiting}, nil
}

func strandedText(pod *corev1.Pod) string {
	return fmt.Sprintf("pod/%s cannot be replaced: its node %s is lost and may still be running the Pod", pod.Name, pod.Spec.NodeName)
}

func missingFirst(err error) error {
	if errors.Is(err, io.EOF) {
		return backend.BadRequest("the first message must name the claim")
	}
	return err
}

// placeRestore chooses the node that receives the data. node is the user's choice, if any.
func (s *Server) placeRestore(ctx context.Context, restore volumeops.Restore, node string, sources []restoreSource) (none backend.RestorePlacement, err error) {
	needs, err := s.Store.Volumes().RestoreNeeds(restore)
	if err != nil {
		return none, err
	}
	req := backend.RestoreRequest{
		Namespace: restore.Namespace, Node: node, Claims: map[string]int64{}, Volumes: map[string]string{}, Images: needs.Images,
	}
	for i, src := range sources {
		req.Claims[src.claim] = src.size
		req.Volumes[src.claim] = restore.Volumes[i].ID
	}

	if node != "" {
		if err := s.checkReady(node); err != nil {
			return none, err
		}
	}

	placement, err := s.Cfg.Restores.PlaceRestore(ctx, req)
	switch {
	case err != nil:
		return none, err
	case placement.Node == "":
		placement.Release()
		return none, backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, `run "skein node ls" to check the nodes`, "no node is ready to receive the data")
	case placement.NoRoom != "" && needs.Replaces:
		placement.Release()
		return none, noRoomError(placement.NoRoom)
	}
	return placement, nil
}

// checkReady returns an error unless a node is ready.
func (s *Server) checkReady(node string) error {
	n, ok := s.Node(node)
	if !ok {
		return backend.NoSuchObject(&skeinv1.ObjectRef{Kind: object.KindNode, Name: node})
	}
	if core.NodeStatus(n) != "Ready" {
		return backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, `run "skein node ls" to check the nodes`, "node %s is not ready", node)
	}
	return nil
}

// fillOn makes a node create a volume from archives, or from the bucket that start names.
func (s *Server) fillOn(ctx context.Context, node string, start *skeinv1.FillVolumeStart, archives []io.Reader) (*skeinv1.FilledVolume, error) {
	if node == s.Cfg.Name {
		out, err := s.Cfg.Backups.Fill(ctx, start, archives)
		return out, backupError(err)
	}
	ctx, cancel := context.WithCancel(ctx) // aborts the node's side after a read error
	defer cancel()
	remote, err := s.nodeBackups(node).FillVolume(ctx)
	if err != nil {
		return nil, s.Unreachable(node, err)
	}
	if err := sendArchives(remote.Send, start, archives); err != nil {
		return nil, backupError(err)
	}
	resp, err := remote.CloseAndReceive()
	if err != nil {
		return nil, s.Unreachable(node, err)
	}
	return resp.GetFilled(), nil
}

// sendArchives sends start and the archives to a peer. It returns only read errors; if a send
// fails, the peer's response reports the cause.
func sendArchives(send func(*skeinv1.FillVolumeRequest) error, start *skeinv1.FillVolumeStart, archives []io.Reader) error {
	chunk := make([]byte, archiveChunk)
	sending := send(&skeinv1.FillVolumeRequest{Start: start}) == nil
	for i, archive := range archives {
		for next, more := i > 0, true; sending && more; next = false {
			n, err := archive.Read(chunk)
			more = !errors.Is(err, io.EOF)
			if more && err != nil {
				return err
			}
			sending = n == 0 && !next || send(&skeinv1.FillVolumeRequest{Chunk: chunk[:n], Next: next}) == nil
		}
	}
	return nil
}

func (s *Server) fillLocal(ctx context.Context, start *skeinv1.FillVolumeStart, receive func() (*skeinv1.FillVolumeRequest, error)) (*skeinv1.FilledVolume, error) {
	in := &archiveStream{receive: receive}
	archives := make([]io.Reader, start.GetArchives())
	for i := range archives {
		archives[i] = &archiveReader{in: in, number: i}
	}
	out, err := s.Cfg.Backups.Fill(ctx, start, archives)
	return out, backupError(err)
}

// archiveStream is a sequence of archives carried by one stream.
type archiveStream struct {
	receive func() (*skeinv1.FillVolumeRequest, error)
	current int // index of the archive that pending belongs to
	pending []byte
}

// archiveReader reads one archive of an archiveStream, skipping any unread data of earlier ones.
type archiveReader struct {
	in     *archiveStream
	number int
}

func (o *archiveReader) Read(b []byte) (int, error) {
	for o.in.current < o.number || o.in.current == o.number && len(o.in.pending) == 0 {
		msg, err := o.in.receive()
		if err != nil {
			if errors.Is(err, io.EOF) { // readers need the unwrapped io.EOF
				err = io.EOF
			}
			return 0, err
		}
		if msg.GetNext() {
			o.in.current++
		}
		o.in.pending = msg.GetChunk()
	}
	if o.in.current > o.number {
		return 0, io.EOF
	}
	n := copy(b, o.in.pending)
	o.in.pending = o.in.pending[n:]
	return n, nil
}

// BackupPeerHandler serves other agents' backup requests for the volumes on this node.
type BackupPeerHandler struct {
	*Server
	skeinv1connect.UnimplementedVolumeBackupPeerServiceHandler
}

// FillVolume creates a volume from a backup.
func (p *BackupPeerHandler) FillVolume(ctx context.Context, stream skeinv1connect.VolumeBackupPeerServiceFillVolumeServerStream) (*skeinv1.FillVolumeResponse, error) {
	if err := p.RequireVoter(ctx); err != nil {
		return nil, err
	}
	first, err := stream.Receive()
	if err != nil {
		return nil, missingFirst(err)
	}
	if n := first.GetStart().GetArchives(); first.GetStart().GetVolume() == "" || n < 0 || n > maxArchives {
		return nil, backend.BadRequest("the first message must name the volume")
	}
	out, err := p.fillLocal(ctx, first.GetStart(), stream.Receive)
	if err != nil {
		return nil, err
	}
	return &skeinv1.FillVolumeResponse{Filled: out}, nil
}

// StoreVolume creates a backup in a bucket.
func (p *BackupPeerHandler) StoreVolume(ctx context.Context, req *skeinv1.StoreVolumeRequest) (*skeinv1.StoreVolumeResponse, error) {
	if err := p.RequireVoter(ctx); err != nil {
		return nil, err
	}
	out, err := p.Cfg.Backups.Store(ctx, req)
	return out, backupError(err)
}
