// Package inspect prepares and examines this node's Pods for the trial of a release. It works inside
// their network namespaces, because a closed project is not reachable from outside.
package inspect

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/node/imagepull"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/container"
)

const (
	// keepImages covers the preparation of a trial. The project's Closure keeps the images afterwards.
	keepImages    = 40 * time.Minute
	parallelPulls = 4
	// maxRateLimitWait limits the total wait for a registry. The project still serves during it.
	maxRateLimitWait = 15 * time.Minute
)

// Sandboxes gives access to the network namespaces of Pods, by UID.
type Sandboxes interface {
	Listeners(pod string) ([]netip.AddrPort, error)
	// UDPSockets may return errors.ErrUnsupported.
	UDPSockets(pod string) ([]netip.AddrPort, error)
	Dial(ctx context.Context, pod, network, address string) (net.Conn, error)
}

// An Inspector implements InspectionPeerService, without authorization.
type Inspector struct {
	Sandboxes Sandboxes
	// Address returns the address of a Pod. It is invalid if the Pod has none.
	Address func(pod string) netip.Addr
	Ensure  func(ctx context.Context, req imagepull.Request) (digest string, err error)
	Unpack  func(ctx context.Context, digest string) error
	// Keep exempts an image from garbage collection for some time.
	Keep func(digest string, d time.Duration)
}

// PrepareImages pulls and unpacks images. The first failure ends all pulls.
func (i *Inspector) PrepareImages(ctx context.Context, req *skeinv1.PrepareImagesRequest) (*skeinv1.PrepareImagesResponse, error) {
	group, pullCtx := errgroup.WithContext(ctx)
	group.SetLimit(parallelPulls)
	for _, image := range req.GetImages() {
		group.Go(func() error { return i.prepare(pullCtx, req.GetNamespace(), image) })
	}

	out := &skeinv1.PrepareImagesResponse{}
	if err := group.Wait(); err != nil {
		out.Problem = err.Error()
	}
	return out, ctx.Err()
}

func (i *Inspector) prepare(ctx context.Context, namespace string, image *skeinv1.NeededImage) error {
	digest, err := i.pull(ctx, imagepull.Request{
		Reference: image.GetReference(), Namespace: namespace, Digest: image.GetDigest(), Exact: true,
		Policy: corev1.PullPolicy(image.GetPullPolicy()), Keys: image.GetKeys(),
	})
	if err != nil {
		return err
	}

	i.Keep(digest, keepImages)
	if err := i.Unpack(ctx, digest); err != nil {
		return fmt.Errorf("unpack image %s: %w", image.GetReference(), err)
	}
	return nil
}

// pull calls Ensure, and waits out a rate limit, because a failure postpones an update to the next window.
func (i *Inspector) pull(ctx context.Context, req imagepull.Request) (string, error) {
	deadline := time.Now().Add(maxRateLimitWait)
	for backoff := time.Second; ; backoff *= 2 {
		digest, err := i.Ensure(ctx, req)
		var failure *imagepull.Error
		if !errors.As(err, &failure) || failure.RetryAfter <= 0 {
			return digest, err
		}

		delay := max(backoff, failure.RetryAfter)
		if delay > time.Until(deadline) {
			return "", err
		}
		select {
		case <-time.After(delay):
		case <-ctx.Done():
			return "", err
		}
	}
}

// OpenPorts returns the ports that are not bound to loopback. A Pod without a sandbox has none.
func (i *Inspector) OpenPorts(ctx context.Context, req *skeinv1.OpenPortsRequest) (*skeinv1.OpenPortsResponse, error) {
	out := &skeinv1.OpenPortsResponse{Pods: map[string]*skeinv1.PortList{}}
	for _, uid := range req.GetPodUids() {
		ports, err := i.portsOf(uid)
		if err == nil && req.GetConnections() {
			ports.Connections, err = i.connectionsOf(uid)
		}
		if errors.Is(err, fs.ErrNotExist) || errors.Is(err, container.ErrNotFound) {
			continue
		}
		if err != nil {
			return nil, err
		}
		out.Pods[uid] = ports
	}

	var err error
	out.HostAccepts, err = i.probeHost(ctx, req.GetHostProbes())
	return out, err
}

func (i *Inspector) portsOf(pod string) (*skeinv1.PortList, error) {
	tcp, err := i.Sandboxes.Listeners(pod)
	if err != nil {
		return nil, err
	}
	udp, err := i.Sandboxes.UDPSockets(pod)
	if err != nil && !errors.Is(err, errors.ErrUnsupported) {
		return nil, err
	}
	return &skeinv1.PortList{Ports: reachablePorts(tcp), UdpPorts: reachablePorts(udp), ReportsUdp: err == nil}, nil
}

func reachablePorts(sockets []netip.AddrPort) (ports []int32) {
	for _, s := range sockets {
		if !s.Addr().IsLoopback() {
			ports = append(ports, int32(s.Port()))
		}
	}
	slices.Sort(ports)
	return slices.Compact(ports)
}
