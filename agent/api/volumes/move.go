package volumes

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"connectrpc.com/connect/v2"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/auth/identity"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// claimKey returns the key of the named claim.
func (c *volumeHandler) claimKey(namespace, name string) (state.Key, error) {
	row, _, err := c.Row(&skeinv1.ObjectRef{Kind: object.KindPersistentVolumeClaim, Namespace: namespace, Name: name})
	if err != nil {
		return state.Key{}, err
	}
	return row.Key, nil
}

// MoveVolume moves a claim's data to another node and reports progress until its Pods run there.
func (c *volumeHandler) MoveVolume(ctx context.Context, req *skeinv1.MoveVolumeRequest, stream skeinv1connect.VolumeServiceMoveVolumeServerStream) error {
	key, err := c.claimKey(req.GetNamespace(), req.GetClaim())
	if err != nil {
		return err
	}
	if err := c.awaitTrial(ctx, key, stream.Send); err != nil {
		return err
	}
	to, err := c.Cfg.Copies.MoveVolume(ctx, key, req.GetTo())
	if err != nil {
		return err
	}
	if err := stream.Send(&skeinv1.AwaitResponse{Line: "moving the data to " + to}); err != nil {
		return err
	}
	return c.follow(ctx, key, "move", req.GetTimeoutMs(), stream.Send, c.describeMove(ctx, key, to))
}

func (c *volumeHandler) describeMove(ctx context.Context, claim state.Key, to string) progressFunc {
	transfer := &moveTransfer{Server: c.Server}
	return func(v *corev1.PersistentVolume, s *storage.VolumeState) (*skeinv1.AwaitResponse, error) {
		return c.moveProgress(claim, to, v, s, func() string { return transfer.describe(ctx, v, s.Move) })
	}
}

// A progressFunc describes the progress of an operation on a volume.
type progressFunc func(*corev1.PersistentVolume, *storage.VolumeState) (*skeinv1.AwaitResponse, error)

// follow sends the progress of an operation on a claim's volume until it is done.
func (c *volumeHandler) follow(ctx context.Context, key state.Key, operation string, timeoutMs int64, send func(*skeinv1.AwaitResponse) error, describe progressFunc) error {
	timeout := time.Duration(timeoutMs) * time.Millisecond
	if timeout <= 0 {
		timeout = time.Minute
	}
	watch := c.Cfg.Consensus.Store().Changed(state.Selector{Kind: object.KindPersistentVolume}, state.Selector{Kind: object.KindVolumeState},
		state.Selector{Kind: object.KindPod, Namespace: key.Namespace}, state.Selector{Kind: object.KindNode})
	defer watch.Close()
	timer := time.NewTimer(timeout)
	defer timer.Stop()
	ticker := time.NewTicker(transferInterval)
	defer ticker.Stop()

	summary := ""
	for {
		progress, err := c.progress(key, operation, describe)
		if err != nil {
			return err
		}

		transfer := progress.GetTransfer()
		progress.Transfer = "" // it has its own message
		if progress.GetSummary() != summary || progress.GetDone() {
			summary = progress.GetSummary()
			if err := send(progress); err != nil || progress.GetDone() {
				return err
			}
		}
		if transfer != "" {
			if err := send(&skeinv1.AwaitResponse{Transfer: transfer}); err != nil {
				return err
			}
		}

		select {
		case <-ticker.C:
		case <-ctx.Done():
			return ctx.Err()
		case <-watch.C():
		case <-timer.C:
			return send(&skeinv1.AwaitResponse{
				Done: true, ExitCode: backend.ExitPending, Summary: summary, Error: "timed out after " + timeout.String() + ": " + summary,
				Hint: "the " + operation + ` continues; check it with "skein volume ls"`,
			})
		}
		if !c.Cfg.Consensus.IsLeader() {
			return backend.Errorf(connect.CodeUnavailable, backend.ExitNoLeader, "the "+operation+" continues; run the command again to follow it", "this node is no longer the leader")
		}
	}
}

// progress reads the volume of a claim and describes it.
func (c *volumeHandler) progress(claim state.Key, operation string, describe progressFunc) (*skeinv1.AwaitResponse, error) {
	row, ok := c.Cfg.Consensus.Store().Get(claim)
	if !ok {
		return &skeinv1.AwaitResponse{Done: true, ExitCode: backend.ExitFailed, Error: "the claim was deleted during the " + operation}, nil
	}
	pvc, err := object.Decode[corev1.PersistentVolumeClaim](row)
	if err != nil {
		return nil, err
	}
	var v *corev1.PersistentVolume
	var recorded *storage.VolumeState
	c.Cfg.Consensus.Store().Read(func(view state.View) { // read the owner and the move atomically
		if row, ok = view.Get(state.Key{Kind: object.KindPersistentVolume, Name: pvc.Spec.VolumeName}); ok {
			if v, err = object.Decode[corev1.PersistentVolume](row); err == nil {
				recorded, err = object.VolumeStateOf(view, v)
			}
		}
	})
	if !ok {
		return &skeinv1.AwaitResponse{Done: true, ExitCode: backend.ExitFailed, Error: "the volume no longer exists"}, nil
	}
	if err != nil {
		return nil, err
	}
	return describe(v, recorded)
}

// moveProgress returns the progress of a claim's move.
func (c *volumeHandler) moveProgress(
	claim state.Key, to string, v *corev1.PersistentVolume, recorded *storage.VolumeState, transfer func() string,
) (*skeinv1.AwaitResponse, error) {
	owner := storage.VolumeNode(v)
	disk := ""
	if node, ok := c.Node(owner); ok {
		disk = core.StuckDisk(node)
	}
	switch move := recorded.Move; {
	case move != nil && disk != "":
		return &skeinv1.AwaitResponse{
			Done: true, ExitCode: backend.ExitFailed, Hint: storage.StuckDiskAdvice(v, recorded, disk),
			Error: fmt.Sprintf("the disk of node %s %s, so the data cannot be moved; the move resumes if the disk recovers", owner, disk),
		}, nil
	case move != nil && move.Problem != "":
		return &skeinv1.AwaitResponse{Summary: "waiting: " + move.Problem}, nil
	case move != nil && move.Stopping:
		return &skeinv1.AwaitResponse{Summary: "the Pods have stopped; sending the final changes"}, nil
	case move != nil:
		return &skeinv1.AwaitResponse{Summary: "copying the data while the Pods keep running", Transfer: transfer()}, nil
	case owner != to:
		return &skeinv1.AwaitResponse{Done: true, ExitCode: backend.ExitFailed, Error: "the data is still on " + owner, Hint: fmt.Sprintf(`for details, run "skein events -n %s"`, claim.Namespace)}, nil
	}
	waiting, err := c.unreadyPod(claim)
	if err != nil || waiting != "" {
		return &skeinv1.AwaitResponse{Summary: "the data is on " + to + "; waiting for pod " + waiting}, err
	}
	return &skeinv1.AwaitResponse{Done: true, Line: "the data is on " + to, Summary: "the data is on " + to}, nil
}

// unreadyPod returns the name of a Pod that uses a claim and is not ready yet, or "".
func (c *volumeHandler) unreadyPod(claim state.Key) (string, error) {
	pods, err := c.Pods(claim.Namespace, "", nil)
	if err != nil {
		return "", err
	}
	for _, p := range pods {
		if !core.PodReady(p) && !core.PodFinished(p) && slices.Contains(core.Claims(p), claim.Name) {
			return p.Name, nil
		}
	}
	return "", nil
}

// FailoverVolume fails a claim over to its replica.
func (c *volumeHandler) FailoverVolume(ctx context.Context, req *skeinv1.FailoverVolumeRequest) (*skeinv1.FailoverVolumeResponse, error) {
	key, err := c.claimKey(req.GetNamespace(), req.GetClaim())
	if err != nil {
		return nil, err
	}
	message, err := c.Cfg.Copies.FailoverVolume(ctx, key, req)

	// The leader refuses if the mirror has already taken over, because the new owner is up.
	refusal, ok := errors.AsType[*store.Error](err)
	if ok && refusal.Reason == store.Refused && req.GetNodeIsOff() && req.GetRemains() == "" {
		if done := c.completedFailover(key); done != "" {
			return &skeinv1.FailoverVolumeResponse{Message: done}, nil
		}
	}
	return &skeinv1.FailoverVolumeResponse{Message: message}, err
}

// PlaceVolumes receives a node's report of the volumes on its disk.
func (p *volumePeerHandler) PlaceVolumes(ctx context.Context, req *skeinv1.PlaceVolumesRequest) (*skeinv1.PlaceVolumesResponse, error) {
	if !p.Cfg.Consensus.IsLeader() {
		return nil, consensus.ErrNotLeader
	}
	if len(req.GetVolumes())+len(req.GetAsides()) > maxReportCopies {
		return nil, backend.BadRequest("the report lists too many volumes (%d)", len(req.GetVolumes())+len(req.GetAsides()))
	}
	others, err := p.Cfg.Copies.PlaceVolumes(ctx, identity.PeerName(ctx), req)
	return &skeinv1.PlaceVolumesResponse{Others: others}, err
}
