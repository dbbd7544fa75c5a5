package streaming

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"syscall"
	"time"

	"connectrpc.com/connect/v2"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// dialTimeout limits how long connecting to a Pod may take.
const dialTimeout = 10 * time.Second

// PortForward connects the client to a port of a Pod, through the Pod's node.
func (c *insideHandler) PortForward(ctx context.Context, stream skeinv1connect.InsideServicePortForwardServerStream) error {
	first, err := stream.Receive()
	if err != nil {
		return err
	}
	pod, port, err := c.ForwardTarget(ctx, first.GetPod(), first.GetPort())
	if err != nil {
		return err
	}
	if err := c.admit(ctx, pod, "portforward", &corev1.PodPortForwardOptions{}); err != nil {
		return err
	}
	first.Port = port
	return c.RelayPort(ctx, pod, first, stream)
}

// PodForward implements PortForward for a Pod on this node.
func (p *InsidePeerHandler) PodForward(ctx context.Context, stream skeinv1connect.InsidePeerServicePodForwardServerStream) error {
	if err := p.RequireVoter(ctx); err != nil {
		return err
	}
	first, err := stream.Receive()
	if err != nil {
		return err
	}
	return p.forwardLocal(ctx, first, stream)
}

// forwardLocal relays one connection to a Pod on this node, until both sides have finished sending
// or one disconnects.
func (s *Server) forwardLocal(ctx context.Context, first *skeinv1.PortForwardRequest, stream serverStream[*skeinv1.PortForwardRequest, *skeinv1.PortForwardResponse]) error {
	port := first.GetPort()
	if port == 0 || port > 65535 {
		return backend.BadRequest("invalid port %d", port)
	}
	dialCtx, cancel := context.WithTimeout(ctx, dialTimeout)
	conn, err := s.Cfg.Containers.PodDial(dialCtx, first.GetPod().GetName(), uint16(port))
	cancel()
	if err != nil {
		return dialError(ctx, port, err)
	}
	defer func() { _ = conn.Close() }()
	stop := context.AfterFunc(ctx, func() { _ = conn.Close() })
	defer stop()
	if err := stream.Send(&skeinv1.PortForwardResponse{}); err != nil {
		return err
	}
	copyDone := make(chan struct{})
	go func() {
		defer close(copyDone)
		if !copyToPod(stream, conn, first) {
			_ = conn.Close() // the client disconnected or the connection failed
		}
	}()
	buffer := make([]byte, 32<<10)
	for {
		n, err := conn.Read(buffer)
		if n > 0 {
			if err := stream.Send(&skeinv1.PortForwardResponse{Data: append([]byte(nil), buffer[:n]...)}); err != nil {
				return err
			}
		}
		switch {
		case errors.Is(err, io.EOF): // half-closed: the Pod may still be reading
			if err := stream.Send(&skeinv1.PortForwardResponse{Closed: true}); err != nil {
				return err
			}
			select {
			case <-copyDone:
			case <-ctx.Done():
			}
			return nil
		case err != nil && ctx.Err() != nil:
			return ctx.Err()
		case err != nil:
			return backend.Errorf(connect.CodeAborted, backend.ExitFailed, "", "lost the connection to port %d: %v", port, err)
		}
	}
}

// copyToPod writes the client's data to the Pod. It reports whether the data ended cleanly.
func copyToPod(stream serverStream[*skeinv1.PortForwardRequest, *skeinv1.PortForwardResponse], conn net.Conn, msg *skeinv1.PortForwardRequest) bool {
	for {
		if len(msg.GetData()) > 0 {
			if _, err := conn.Write(msg.GetData()); err != nil {
				return false
			}
		}
		if msg.GetClosed() {
			break
		}
		var err error
		if msg, err = stream.Receive(); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			return false
		}
	}
	if half, ok := conn.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite() == nil
	}
	return true
}

// dialError converts a connection failure to an error for the client.
func dialError(ctx context.Context, port uint32, err error) error {
	var missing backend.NotFound
	switch {
	case errors.As(err, &missing) || ctx.Err() != nil:
		return err
	case errors.Is(err, syscall.ECONNREFUSED):
		return backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, "", "nothing is listening on port %d of the Pod", port)
	}
	return backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, "", "cannot connect to port %d of the Pod: %v", port, err)
}

// ForwardTarget returns the Pod and port for a connection. For a workload or Service it picks a
// random ready Pod on each call.
func (s *Server) ForwardTarget(ctx context.Context, ref *skeinv1.ObjectRef, port uint32) (*corev1.Pod, uint32, error) {
	if kind, ok := object.Lookup(ref.GetKind()); !ok || kind.Name == object.KindPod {
		pod, err := s.targetPod(ctx, ref)
		return pod, port, err
	}
	if err := s.awaitOpen(ctx, ref, nil); err != nil {
		return nil, 0, err
	}
	pods, err := s.PodsOf(ref)
	if err != nil {
		return nil, 0, err
	}
	row, kind, err := s.Row(ref)
	if err != nil {
		return nil, 0, err
	}
	targetPort := func(*corev1.Pod) uint32 { return port }
	if kind.Name == object.KindService {
		svc, err := object.Decode[corev1.Service](row)
		if err != nil {
			return nil, 0, err
		}
		if targetPort, err = targetPortFunc(svc, port); err != nil {
			return nil, 0, err
		}
	}
	pods = slices.DeleteFunc(pods, func(p *corev1.Pod) bool { return !core.PodReady(p) || p.Spec.NodeName == "" || targetPort(p) == 0 })
	if len(pods) == 0 {
		return nil, 0, backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, `for details, run "skein describe `+kind.Singular+"/"+row.Key.Name+backend.NamespaceFlag(row.Key.Namespace)+"\"",
			"%s %q has no ready Pods", kind.Singular, row.Key.Name)
	}
	pod := pods[rand.IntN(len(pods))]
	return pod, targetPort(pod), nil
}

// targetPortFunc returns a function that maps a Pod to the target of a Service's TCP port. The
// function returns 0 if the Pod has no port with the target's name.
func targetPortFunc(svc *corev1.Service, port uint32) (func(*corev1.Pod) uint32, error) {
	var known []string
	for _, p := range svc.Spec.Ports {
		if p.Protocol != corev1.ProtocolTCP {
			continue
		}
		if uint32(p.Port) != port {
			known = append(known, fmt.Sprint(p.Port))
			continue
		}
		if p.TargetPort.Type == intstr.Int {
			return func(*corev1.Pod) uint32 { return uint32(p.TargetPort.IntVal) }, nil
		}
		return func(pod *corev1.Pod) uint32 { return namedPort(pod, p.TargetPort.StrVal) }, nil
	}
	hint := ""
	if len(known) > 0 {
		hint = "available ports: " + strings.Join(known, ", ")
	}
	return nil, backend.Errorf(connect.CodeInvalidArgument, backend.ExitUsage, hint, "service %q has no TCP port %d", svc.Name, port)
}

func namedPort(pod *corev1.Pod, name string) uint32 {
	for _, c := range slices.Concat(pod.Spec.Containers, pod.Spec.InitContainers) {
		for _, p := range c.Ports {
			if p.Name == name && p.Protocol != corev1.ProtocolUDP && p.Protocol != corev1.ProtocolSCTP {
				return uint32(p.ContainerPort)
			}
		}
	}
	return 0
}
