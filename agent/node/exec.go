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

// runningIn finds the run of a Pod's container that runs now; of the first one
// where none is named.
func (n *Node) runningIn(uid, name string) (container.ID, error) {
	pod, err := n.pod(types.UID(uid))
	if err != nil {
		return container.ID{}, err
	}
	if pod == nil {
		return container.ID{}, fmt.Errorf("no such Pod here: %w", container.ErrNotFound)
	}
	if name == "" {
		name = pod.Spec.Containers[0].Name
	}
	for _, s := range containerspec.AttemptsOf(name, n.statuses(pod.UID)) {
		if s.State == container.Running {
			return s.ID, nil
		}
	}
	return container.ID{}, fmt.Errorf("container %q does not run: %w", name, container.ErrNotFound)
}

// PodExec runs a program in a container of a Pod that runs here.
func (n *Node) PodExec(ctx context.Context, uid, name string, spec container.ExecSpec) (int, error) {
	id, err := n.runningIn(uid, name)
	if err != nil {
		return 0, err
	}
	return n.cfg.Driver.Exec(ctx, id, spec)
}

// PodAttach joins the input and output of such a container. With Replay it may
// have ended already.
func (n *Node) PodAttach(ctx context.Context, uid, name string, spec container.AttachSpec) (int, error) {
	id, err := n.runningIn(uid, name)
	if errors.Is(err, container.ErrNotFound) && spec.Replay {
		var ids []container.ID
		if ids, err = n.runs(ctx, uid, name, false); err == nil {
			id = ids[0]
		}
	}
	if err != nil {
		return 0, err
	}
	return n.cfg.Driver.Attach(ctx, id, spec)
}

// PodCopyOut writes a tar of what is in such a container.
func (n *Node) PodCopyOut(ctx context.Context, uid, name, path string, w io.Writer) ([]string, error) {
	id, err := n.runningIn(uid, name)
	if err != nil {
		return nil, err
	}
	return n.cfg.Driver.CopyOut(ctx, id, path, w)
}

// PodCopyIn unpacks a tar in such a container.
func (n *Node) PodCopyIn(ctx context.Context, uid, name string, spec container.CopySpec, r io.Reader) ([]string, error) {
	id, err := n.runningIn(uid, name)
	if err != nil {
		return nil, err
	}
	return n.cfg.Driver.CopyIn(ctx, id, spec, r)
}

// PodDial connects to a port in the network of a Pod that runs here.
func (n *Node) PodDial(ctx context.Context, uid string, port uint16) (net.Conn, error) {
	pod, err := n.pod(types.UID(uid))
	if err != nil {
		return nil, err
	}
	if pod == nil || pod.Status.Phase == corev1.PodSucceeded || pod.Status.Phase == corev1.PodFailed {
		return nil, fmt.Errorf("no such Pod here: %w", container.ErrNotFound)
	}
	conn, err := n.cfg.Driver.Dial(ctx, uid, "tcp", net.JoinHostPort("127.0.0.1", strconv.Itoa(int(port))))
	if err != nil {
		return nil, fmt.Errorf("port %d of pod %s: %w", port, pod.Name, err)
	}
	return conn, nil
}

// Samples reads what the running containers of some Pods have used so far, by the Pods'
// uids; of all Pods where none is named. Nothing is sampled while nobody asks.
func (n *Node) Samples(ctx context.Context, pods ...string) ([]*skeinv1.ContainerSample, error) {
	return n.meter.Samples(ctx, pods...)
}

// Usage tells what the containers of this machine use now, CPU over the last
// second or a few.
func (n *Node) Usage(ctx context.Context) ([]*skeinv1.ContainerUsage, error) {
	return n.meter.Read(ctx)
}

// VolumeUsage tells what the persistent volumes here hold. The leader says what each may grow
// to, by ID, and they are held to that where the file system can; nil: a person asks.
func (n *Node) VolumeUsage(ctx context.Context, sizes map[string]int64) (*skeinv1.VolumeUsageResponse, error) {
	return n.volumeMeter.Read(ctx, sizes)
}

// LastVolumeUsage returns the last result of VolumeUsage, or nil.
func (n *Node) LastVolumeUsage() *skeinv1.VolumeUsageResponse { return n.volumeMeter.Last() }
