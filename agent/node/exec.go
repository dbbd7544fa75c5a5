package node

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strconv"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/node/containerspec"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/container"
)

// runningContainer returns the running attempt of the named container. An empty name selects the
// Pod's first container.
func (n *Node) runningContainer(uid, name string) (container.ID, error) {
	pod, err := n.pod(types.UID(uid))
	if err != nil {
		return container.ID{}, err
	}
	if pod == nil {
		return container.ID{}, fmt.Errorf("pod is not on this node: %w", container.ErrNotFound)
	}
	if name == "" {
		name = pod.Spec.Containers[0].Name
	}
	for _, s := range containerspec.Attempts(name, n.statuses(pod.UID)) {
		if s.State == container.Running {
			return s.ID, nil
		}
	}
	return container.ID{}, fmt.Errorf("container %q is not running: %w", name, container.ErrNotFound)
}

// PodExec runs a command in a container of a local Pod.
func (n *Node) PodExec(ctx context.Context, uid, name string, spec container.ExecSpec) (int, error) {
	id, err := n.runningContainer(uid, name)
	if err != nil {
		return 0, err
	}
	return n.cfg.Driver.Exec(ctx, id, spec)
}

// PodAttach attaches to the input and output of a container of a local Pod. With spec.Replay, the
// container may have exited already.
func (n *Node) PodAttach(ctx context.Context, uid, name string, spec container.AttachSpec) (int, error) {
	id, err := n.runningContainer(uid, name)
	if errors.Is(err, container.ErrNotFound) && spec.Replay {
		var ids []container.ID
		if ids, err = n.latestAttempts(ctx, uid, name, false); err == nil {
			id = ids[0]
		}
	}
	if err != nil {
		return 0, err
	}
	return n.cfg.Driver.Attach(ctx, id, spec)
}

// PodCopyOut writes path in a container of a local Pod to w as a tar archive.
func (n *Node) PodCopyOut(ctx context.Context, uid, name, path string, w io.Writer) ([]string, error) {
	id, err := n.runningContainer(uid, name)
	if err != nil {
		return nil, err
	}
	return n.cfg.Driver.CopyOut(ctx, id, path, w)
}

// PodCopyIn extracts a tar archive into a container of a local Pod.
func (n *Node) PodCopyIn(ctx context.Context, uid, name string, spec container.CopySpec, r io.Reader) ([]string, error) {
	id, err := n.runningContainer(uid, name)
	if err != nil {
		return nil, err
	}
	return n.cfg.Driver.CopyIn(ctx, id, spec, r)
}

// PodDial connects to a port in the network namespace of a local Pod.
func (n *Node) PodDial(ctx context.Context, uid string, port uint16) (net.Conn, error) {
	pod, err := n.pod(types.UID(uid))
	if err != nil {
		return nil, err
	}
	if pod == nil || pod.Status.Phase == corev1.PodSucceeded || pod.Status.Phase == corev1.PodFailed {
		return nil, fmt.Errorf("pod is not on this node: %w", container.ErrNotFound)
	}
	conn, err := n.cfg.Driver.Dial(ctx, uid, "tcp", net.JoinHostPort("127.0.0.1", strconv.Itoa(int(port))))
	if err != nil {
		return nil, fmt.Errorf("port %d of pod %s: %w", port, pod.Name, err)
	}
	return conn, nil
}

// Samples returns the cumulative resource usage of the running containers of the Pods with the
// given UIDs, or of all Pods if none is given. Usage is only sampled on request.
func (n *Node) Samples(ctx context.Context, pods ...string) ([]*skeinv1.ContainerSample, error) {
	return n.meter.Samples(ctx, pods...)
}

// Usage returns the current resource usage of this node's containers. CPU usage is averaged over a
// short interval, typically one to a few seconds.
func (n *Node) Usage(ctx context.Context) ([]*skeinv1.ContainerUsage, error) {
	return n.meter.Read(ctx)
}

// VolumeUsage returns the usage of this node's persistent volumes. sizes holds the size limits by
// volume ID, which are enforced if the file system supports limits. Only the leader passes sizes;
// it is nil for a user's request.
func (n *Node) VolumeUsage(ctx context.Context, sizes map[string]int64) (*skeinv1.VolumeUsageResponse, error) {
	return n.volumeMeter.Read(ctx, sizes)
}

// LastVolumeUsage returns the last result of VolumeUsage, or nil.
func (n *Node) LastVolumeUsage() *skeinv1.VolumeUsageResponse { return n.volumeMeter.Last() }
