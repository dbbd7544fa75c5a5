// Package forward implements the port-forward command.
package forward

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"connectrpc.com/connect/v2"
	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/patch"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/cli/internal/spec"
	"github.com/skein-dev/skein/cli/internal/target"
	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

func NewCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name:      "port-forward",
		Category:  cmdutil.GroupInside,
		Usage:     "forward local ports to a Pod or Service",
		ArgsUsage: "POD | deploy/NAME | svc/NAME [LOCAL:]REMOTE…",
		UsageText: `skein port-forward web-1 8080          http://127.0.0.1:8080 is port 8080 of the Pod
skein port-forward deploy/web 9000:80  port 80 of its Pods at ours 9000
skein port-forward svc/web 9000:http   a port of a Service, by number or name
skein port-forward web-1 :5432         at a port that is free`,
		Description: "It runs until Ctrl-C. For a Deployment or Service, each connection goes to a Pod that is ready at that time.",
		Flags: []cli.Flag{
			&cli.StringSliceFlag{Name: "address", Value: cli.NewStringSlice("127.0.0.1"), Usage: "listen on this `ADDRESS` of this machine; may be given again"},
		},
		Action: s.Action(runForward),
	}
}

// A mapping is a port of ours that leads to one of a Pod's or Service's.
type mapping struct{ local, remote uint16 }

// parseMapping reads one; names are the ports of the other side by what they are
// called, their numbers included, nil if it may have any.
func parseMapping(text string, names map[string]uint16) (mapping, error) {
	local, remote, both := strings.Cut(text, ":")
	if !both {
		remote = local
	}
	if n, ok := names[remote]; ok {
		remote = strconv.Itoa(int(n))
	} else if names != nil {
		return mapping{}, clierr.Usage("its ports: "+strings.Join(slices.Sorted(maps.Keys(names)), ", "), "the Service has no port %q", remote)
	}
	if !both {
		local = remote
	}
	var m mapping
	for _, p := range []struct {
		text string
		to   *uint16
		zero bool
	}{{local, &m.local, both}, {remote, &m.remote, false}} {
		if p.text == "" && p.zero {
			continue
		}
		n, err := strconv.ParseUint(p.text, 10, 16)
		if err != nil || n == 0 && !p.zero {
			return m, clierr.Usage("", "%q is no port: want REMOTE, LOCAL:REMOTE or :REMOTE, from 1 to 65535", text)
		}
		*p.to = uint16(n)
	}
	return m, nil
}

func parseMappings(texts []string, names map[string]uint16) ([]mapping, error) {
	var out []mapping
	for _, text := range texts {
		m, err := parseMapping(text, names)
		if err != nil {
			return nil, err
		}
		out = append(out, m)
	}
	return out, nil
}

func runForward(s *cmdutil.Session, c *cli.Context) error {
	if c.NArg() < 2 {
		return clierr.MissingArg(c, "a Pod and a port")
	}
	dest := c.Args().First()
	kind, _, _ := strings.Cut(dest, "/")
	named := resource.LookupKind(kind).Name == "Service"
	if !named { // tell of a slip before anybody is asked
		if _, err := parseMappings(slices.DeleteFunc(slices.Clone(c.Args().Tail()), byName), nil); err != nil {
			return err
		}
	}
	cluster, err := s.Connect(c)
	if err != nil {
		return err
	}
	target.EnterProject(s, c, cluster, dest)
	end, ports, err := chosen(c.Context, cluster, dest)
	if err != nil {
		return err
	}
	texts := c.Args().Tail()
	if !named && slices.ContainsFunc(texts, byName) {
		if texts, err = numbered(c.Context, cluster, end, texts); err != nil {
			return err
		}
	}
	mappings, err := parseMappings(texts, ports)
	if err != nil {
		return err
	}
	if err := mayForward(c.Context, cluster); err != nil {
		return err
	}
	t := &tunnel{session: s, cluster: cluster, end: end}
	ctx, cancel := context.WithCancel(c.Context)
	defer t.wait.Wait()
	defer cancel()
	failed := make(chan error, 1)
	for _, m := range mappings {
		for _, address := range c.StringSlice("address") {
			if err := t.listen(ctx, address, m, failed); err != nil {
				return err
			}
		}
	}
	select {
	case <-ctx.Done():
		return ctx.Err()
	case err := <-failed:
		return err
	}
}

// mayForward refuses who may not, before any connection is made. A server looks at that before it
// looks at what is asked, which is nothing here.
func mayForward(ctx context.Context, t *client.Cluster) error {
	ctx, cancel := context.WithTimeout(ctx, forwardCheck)
	defer cancel()
	stream, err := t.PortForward(ctx)
	if err != nil {
		return err
	}
	defer func() { _ = stream.Close() }() // what matters is said by Receive
	_ = stream.CloseSend()
	if _, err = stream.Receive(); connect.CodeOf(err) == connect.CodePermissionDenied || connect.CodeOf(err) == connect.CodeUnauthenticated {
		return err
	}
	return nil // each connection tells what else is wrong
}

// forwardCheck bounds that: a server that does not answer now may do so later.
const forwardCheck = 5 * time.Second

// byName tells whether the remote port of a mapping goes by its name.
func byName(text string) bool {
	return strings.ContainsAny(text[strings.LastIndexByte(text, ':')+1:], "abcdefghijklmnopqrstuvwxyz")
}

// numbered puts numbers in the place of the names that containers give their ports.
func numbered(ctx context.Context, t *client.Cluster, ref *skeinv1.ObjectRef, texts []string) ([]string, error) {
	object, _, err := resource.Read(ctx, t, ref)
	if err != nil {
		return nil, err
	}
	_, _, spec := patch.PodSpec(object)
	containers, _ := output.Field(spec, "containers").([]any)
	names := map[string]string{}
	for _, container := range containers {
		ports, _ := output.Field(container, "ports").([]any)
		for _, p := range ports {
			if name, _ := output.Field(p, "name").(string); name != "" {
				names[name] = strconv.Itoa(resource.PortNumber(output.Field(p, "containerPort")))
			}
		}
	}
	out := slices.Clone(texts)
	for i, text := range texts {
		at := strings.LastIndexByte(text, ':') + 1
		if number := names[text[at:]]; number != "" {
			out[i] = text[:at] + number
		} else if byName(text) {
			hint := "its containers name no port: give its number"
			if len(names) > 0 {
				hint = "its ports: " + strings.Join(slices.Sorted(maps.Keys(names)), ", ")
			}
			return nil, clierr.Usage(hint, "%s has no port %q", resource.FormatRef(ref), text[at:])
		}
	}
	return out, nil
}

// chosen is what a person means, and the ports that go by a name there. Of what
// has several Pods the server chooses one for each connection; that there is one
// now is seen here, so that a mistake is told at once.
func chosen(ctx context.Context, t *client.Cluster, arg string) (*skeinv1.ObjectRef, map[string]uint16, error) {
	ref := resource.PodRef(ctx, t, t.Namespace, arg)
	kind := ref.GetKind()
	if resource.LookupKind(kind).Name == "Pod" {
		return ref, nil, running(ctx, t, ref)
	}
	object, _, err := resource.Read(ctx, t, ref)
	if err != nil {
		return nil, nil, err
	}
	selector := resource.PodSelector(object)
	if selector == "" && output.Field(object, "kind") == "Job" {
		selector = spec.LabelJobName + "=" + ref.GetName()
	}
	if selector == "" {
		return nil, nil, clierr.Usage("name a Pod, deploy/NAME or svc/NAME", "%s has no Pods of its own", arg)
	}
	answer, err := t.Get(ctx, &skeinv1.GetRequest{
		Kind: "pods", Namespace: t.Namespace, LabelSelector: selector,
		FieldSelector: "status.phase=Running", Format: skeinv1.Format_FORMAT_NAME,
	})
	if err != nil {
		return nil, nil, err
	}
	if len(answer.GetDocument()) == 0 {
		return nil, nil, clierr.Failed(fmt.Sprintf("see why with \"skein describe %s\"", resource.FormatRef(ref)), "no Pod of %s runs", arg)
	}
	if resource.LookupKind(kind).Name != "Service" {
		return ref, nil, nil
	}
	ports := map[string]uint16{}
	list, _ := output.Field(object, "spec", "ports").([]any)
	for _, p := range list {
		number := uint16(resource.PortNumber(output.Field(p, "port"))) //nolint:gosec // the server has seen that it is a port
		ports[strconv.Itoa(int(number))] = number
		if name, _ := output.Field(p, "name").(string); name != "" {
			ports[name] = number
		}
	}
	return ref, ports, nil
}

// running fails where a Pod does not run, and says how it is.
func running(ctx context.Context, t *client.Cluster, pod *skeinv1.ObjectRef) error {
	object, _, err := resource.Read(ctx, t, pod)
	if err != nil {
		return err
	}
	phase, _ := output.Field(object, "status", "phase").(string)
	if phase == "Running" {
		return nil
	}
	says := cmp.Or(phase, "Pending")
	for _, list := range []string{"initContainerStatuses", "containerStatuses"} {
		containers, _ := output.Field(object, "status", list).([]any)
		for _, container := range containers {
			if reason, _ := output.Field(container, "state", "waiting", "reason").(string); reason != "" {
				says = fmt.Sprintf("%s (%s)", cmp.Or(phase, "Pending"), reason)
			}
		}
	}
	return clierr.Failed(fmt.Sprintf("see why with \"skein describe %s\"", resource.FormatRef(pod)), "%s does not run: %s", resource.FormatRef(pod), says)
}

// A tunnel leads connections that are made here into a Pod.
type tunnel struct {
	session *cmdutil.Session
	cluster *client.Cluster
	end     *skeinv1.ObjectRef // a Pod, or what has some
	wait    sync.WaitGroup
	mu      sync.Mutex // held to write to stderr
}

// listen takes connections until ctx ends.
func (t *tunnel) listen(ctx context.Context, address string, m mapping, broken chan<- error) error {
	l, err := new(net.ListenConfig).Listen(ctx, "tcp", net.JoinHostPort(address, strconv.Itoa(int(m.local))))
	if err != nil {
		return clierr.Failed("choose another with LOCAL:REMOTE", "listen on port %d of %s: %s", m.local, address, plain(err))
	}
	fmt.Fprintf(t.session.Stdout, "Forwarding from %s -> %d\n", l.Addr(), m.remote)
	t.wait.Go(func() {
		<-ctx.Done()
		_ = l.Close()
	})
	t.wait.Go(func() {
		for {
			conn, err := l.Accept()
			if ctx.Err() != nil {
				return
			}
			if err != nil {
				select {
				case broken <- fmt.Errorf("take a connection: %w", err):
				default:
				}
				return
			}
			t.wait.Go(func() {
				if err := t.serve(ctx, conn, m.remote); err != nil && ctx.Err() == nil {
					t.mu.Lock()
					defer t.mu.Unlock()
					fmt.Fprintf(t.session.Stderr, "skein: connection to port %d: %s\n", m.remote, textutil.Sanitize(clierr.From(err).Message))
				}
			})
		}
	})
	return nil
}

// plain is an error without the operation and address that it is about.
func plain(err error) error {
	var op *net.OpError
	if errors.As(err, &op) {
		return op.Err
	}
	return err
}

// serve leads one connection until both sides have said all.
func (t *tunnel) serve(ctx context.Context, conn net.Conn, port uint16) error {
	defer conn.Close()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stop := context.AfterFunc(ctx, func() { _ = conn.Close() })
	defer stop()
	stream, err := t.cluster.PortForward(ctx)
	if err != nil {
		return err
	}
	defer func() { _ = stream.Close() }() // what matters was said by Receive
	if err := stream.Send(&skeinv1.PortForwardRequest{Pod: t.end, Port: uint32(port)}); err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	if _, err := stream.Receive(); err != nil {
		return reset(conn, err)
	}
	var sending sync.WaitGroup
	defer sending.Wait()
	defer func() { _ = conn.Close() }()
	sending.Go(func() {
		if !send(conn, stream) {
			cancel()
		}
	})
	for {
		msg, err := stream.Receive()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return reset(conn, err)
		}
		if _, err := conn.Write(msg.GetData()); err != nil {
			return nil // our side has gone, which is no fault
		}
		if half, ok := conn.(*net.TCPConn); ok && msg.GetClosed() {
			_ = half.CloseWrite()
		}
	}
}

// send says what comes in here, and its end. It reports whether that was said.
func send(conn net.Conn, stream skeinv1connect.InsideServicePortForwardClientStream) bool {
	defer func() { _ = stream.CloseSend() }() // else whoever receives is not let go
	buffer := make([]byte, 32<<10)
	for {
		n, err := conn.Read(buffer)
		if n > 0 && stream.Send(&skeinv1.PortForwardRequest{Data: append([]byte(nil), buffer[:n]...)}) != nil {
			return true // whoever receives learns why
		}
		if errors.Is(err, io.EOF) {
			_ = stream.Send(&skeinv1.PortForwardRequest{Closed: true})
			return true
		}
		if err != nil {
			return false
		}
	}
}

// reset ends a connection as the other side's has: not as if all had been said.
func reset(conn net.Conn, err error) error {
	if tcp, ok := conn.(*net.TCPConn); ok {
		_ = tcp.SetLinger(0)
	}
	return err
}
