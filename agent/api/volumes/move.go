package volumes

import (
	"context"
	"fmt"
	"slices"
	"time"

	"connectrpc.com/connect/v2"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/identity"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// claimKey finds the claim that a person names.
func (c *copier) claimKey(namespace, name string) (state.Key, error) {
	row, _, err := c.Row(&skeinv1.ObjectRef{Kind: object.KindPersistentVolumeClaim, Namespace: namespace, Name: name})
	if err != nil {
		return state.Key{}, err
	}
	return row.Key, nil
}

// MoveVolume has the data of a claim go to another node, and follows that until its Pods run
// there.
func (c *copier) MoveVolume(ctx context.Context, req *skeinv1.MoveVolumeRequest, stream skeinv1connect.VolumeServiceMoveVolumeServerStream) error {
	if err := backend.Need(ctx, backend.RoleAdmin); err != nil {
		return err
	}
	timeout := time.Duration(req.GetTimeoutMs()) * time.Millisecond
	if timeout <= 0 {
		timeout = time.Minute
	}
	key, err := c.claimKey(req.GetNamespace(), req.GetClaim())
	if err != nil {
		return err
	}
	watch := c.Cfg.Consensus.Store().Changed(state.Selector{Kind: object.KindPersistentVolume}, state.Selector{Kind: object.KindVolumeState},
		state.Selector{Kind: object.KindPod, Namespace: key.Namespace}, state.Selector{Kind: object.KindNode})
	defer watch.Close()
	to, err := c.Cfg.Copies.MoveVolume(ctx, key, req.GetTo())
	if err != nil {
		return err
	}
	if err := stream.Send(&skeinv1.AwaitResponse{Line: "the data goes to " + to}); err != nil {
		return err
	}
	timer := time.NewTimer(timeout)
	defer timer.Stop()
	said := ""
	for {
		now, err := c.movement(key, to)
		if err != nil {
			return err
		}
		if now.GetSummary() != said || now.GetDone() {
			said = now.GetSummary()
			if err := stream.Send(now); err != nil || now.GetDone() {
				return err
			}
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-watch.C():
		case <-timer.C:
			return stream.Send(&skeinv1.AwaitResponse{
				Done: true, ExitCode: backend.ExitPending, Summary: said, Error: "after " + timeout.String() + " " + said,
				Hint: "the move goes on; \"skein volume ls\" shows it",
			})
		}
		if !c.Cfg.Consensus.IsLeader() {
			return backend.Errorf(connect.CodeUnavailable, backend.ExitNoLeader, "the move goes on; ask again to follow it", "this node leads no more")
		}
	}
}

// movement says how far the data of a claim is on its way.
func (c *copier) movement(claim state.Key, to string) (*skeinv1.AwaitResponse, error) {
	row, there := c.Cfg.Consensus.Store().Get(claim)
	if !there {
		return &skeinv1.AwaitResponse{Done: true, ExitCode: backend.ExitFailed, Error: "the claim was deleted meanwhile"}, nil
	}
	full, err := object.Decode[corev1.PersistentVolumeClaim](row)
	if err != nil {
		return nil, err
	}
	var v *corev1.PersistentVolume
	var recorded *storage.VolumeState
	c.Cfg.Consensus.Store().Read(func(view state.View) { // the owner and the move change together
		if row, there = view.Get(state.Key{Kind: object.KindPersistentVolume, Name: full.Spec.VolumeName}); there {
			if v, err = object.Decode[corev1.PersistentVolume](row); err == nil {
				recorded, err = object.VolumeStateOf(view, v)
			}
		}
	})
	if !there {
		return &skeinv1.AwaitResponse{Done: true, ExitCode: backend.ExitFailed, Error: "the volume is gone"}, nil
	}
	if err != nil {
		return nil, err
	}
	at, disk := storage.VolumeNode(v), ""
	if node, there := c.Node(at); there {
		disk = core.StuckDisk(node)
	}
	switch move := recorded.Move; {
	case move != nil && disk != "":
		return &skeinv1.AwaitResponse{
			Done: true, ExitCode: backend.ExitFailed, Hint: storage.PastStuckDisk(v, recorded, disk),
			Error: fmt.Sprintf("the disk of node %s %s, and the data cannot leave it; the move goes on if the disk does", at, disk),
		}, nil
	case move != nil && move.Problem != "":
		return &skeinv1.AwaitResponse{Summary: "waiting: " + move.Problem}, nil
	case move != nil && move.Stopping:
		return &skeinv1.AwaitResponse{Summary: "its Pods have stopped, and what they left is sent"}, nil
	case move != nil:
		return &skeinv1.AwaitResponse{Summary: "the data is sent while its Pods run"}, nil
	case at != to:
		return &skeinv1.AwaitResponse{Done: true, ExitCode: backend.ExitFailed, Error: "the data stays on " + at, Hint: fmt.Sprintf("see why with \"skein events -n %s\"", claim.Namespace)}, nil
	}
	waiting, err := c.startingOn(claim)
	if err != nil || waiting != "" {
		return &skeinv1.AwaitResponse{Summary: "the data is on " + to + "; waiting for pod " + waiting}, err
	}
	return &skeinv1.AwaitResponse{Done: true, Line: "the data is on " + to, Summary: "the data is on " + to}, nil
}

// startingOn names a Pod that uses a claim and is not ready yet.
func (c *copier) startingOn(claim state.Key) (string, error) {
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

// FailoverVolume has the work on a claim go on from its copy.
func (c *copier) FailoverVolume(ctx context.Context, req *skeinv1.FailoverVolumeRequest) (*skeinv1.FailoverVolumeResponse, error) {
	if err := backend.Need(ctx, backend.RoleAdmin); err != nil {
		return nil, err
	}
	key, err := c.claimKey(req.GetNamespace(), req.GetClaim())
	if err != nil {
		return nil, err
	}
	said, err := c.Cfg.Copies.FailoverVolume(ctx, key, req)
	return &skeinv1.FailoverVolumeResponse{Message: said}, err
}

// PlaceVolumes hears which volumes a node has on its disk.
func (p *copyPeer) PlaceVolumes(ctx context.Context, req *skeinv1.PlaceVolumesRequest) (*skeinv1.PlaceVolumesResponse, error) {
	if !p.Cfg.Consensus.IsLeader() {
		return nil, consensus.ErrNotLeader
	}
	if len(req.GetVolumes())+len(req.GetAsides()) > maxReportCopies {
		return nil, backend.BadRequest("a report of %d volumes is too large", len(req.GetVolumes())+len(req.GetAsides()))
	}
	others, err := p.Cfg.Copies.PlaceVolumes(ctx, identity.PeerName(ctx), req)
	return &skeinv1.PlaceVolumesResponse{Others: others}, err
}
