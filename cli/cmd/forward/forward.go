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
	"github.com/skein-dev/skein/cli/internal/project/live"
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
		Category:  cmdutil.GroupContainers,
		Usage:     "forward local ports to a Pod or Service",
		ArgsUsage: "POD | deploy/NAME | svc/NAME [LOCAL:]REMOTE…",
		UsageText: `skein port-forward web-1 8080          127.0.0.1:8080 to Pod port 8080
skein port-forward deploy/web 9000:80  local port 9000 to Pod port 80
skein port-forward svc/web 9000:http   a Service port, by number or name
skein port-forward web-1 :5432         pick a free local port`,
		Description: "Runs until you press Ctrl-C. For a Deployment or Service, each connection goes to a Pod " +
			"that is ready at the time.",
		Flags: []cli.Flag{
			&cli.StringSliceFlag{Name: "address", Value: cli.NewStringSlice("127.0.0.1"), Usage: "local `ADDRESS` to listen on; may be repeated"},
		},
		Action: s.Action(runForward),
	}
}

// mapping pairs a local port with a port of a Pod or Service.
type mapping struct{ local, remote uint16 }

// parseMapping parses [LOCAL:]REMOTE. The keys of names are the names and numbers of the valid
// remote ports, and its values are their numbers. If names is nil, any port number is valid.
func parseMapping(text string, names map[string]uint16) (mapping, error) {
	local, remote, hasLocal := strings.Cut(text, ":")
	if !hasLocal {
		remote = local
	}
	if n, ok := names[remote]; ok {
		remote = strconv.Itoa(int(n))
	} else if names != nil {
		return mapping{}, clierr.Usage("available ports: "+strings.Join(slices.Sorted(maps.Keys(names)), ", "), "the Service has no port %q", remote)
	}
	if !hasLocal {
		local = remote
	}
	var m mapping
	for _, p := range []struct {
		text      string
		to        *uint16
		allowZero bool
	}{{local, &m.local, hasLocal}, {remote, &m.remote, false}} {
		if p.text == "" && p.allowZero {
			continue
		}
		n, err := strconv.ParseUint(p.text, 10, 16)
		if err != nil || n == 0 && !p.allowZero {
			return m, clierr.Usage("", "invalid port %q: expected REMOTE, LOCAL:REMOTE or :REMOTE, from 1 to 65535", text)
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
	isService := resource.LookupKind(kind).Name == "Service"
	if !isService { // report syntax errors before connecting
		if _, err := parseMappings(slices.DeleteFunc(slices.Clone(c.Args().Tail()), hasNamedPort), nil); err != nil {
			return err
		}
	}
	cluster, err := s.Connect(c)
	if err != nil {
		return err
	}
	target.EnterProject(s, c, cluster, dest)
	remote, ports, err := resolveTarget(c.Context, cluster, dest)
	if err != nil {
		return err
	}
	texts := c.Args().Tail()
	if !isService && slices.ContainsFunc(texts, hasNamedPort) {
		if texts, err = resolvePortNames(c.Context, cluster, remote, texts); err != nil {
			return err
		}
	}
	mappings, err := parseMappings(texts, ports)
	if err != nil {
		return err
	}
	if err := checkForwardAccess(c.Context, cluster); err != nil {
		return err
	}
	t := &tunnel{session: s, cluster: cluster, remote: remote}
	ctx, cancel := context.WithCancel(c.Context)
	defer t.wg.Wait()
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

// checkForwardAccess returns an error if the user is not allowed to forward ports, so that the
// command fails before it listens. It sends an empty stream, which works because the server checks
// authorization before it reads the request.
func checkForwardAccess(ctx context.Context, cluster *client.Cluster) error {
	ctx, cancel := context.WithTimeout(ctx, accessCheckTimeout)
	defer cancel()
	stream, err := cluster.PortForward(ctx)
	if err != nil {
		return err
	}
	defer func() { _ = stream.Close() }() // Receive reports any error
	_ = stream.CloseSend()
	if _, err = stream.Receive(); connect.CodeOf(err) == connect.CodePermissionDenied || connect.CodeOf(err) == connect.CodeUnauthenticated {
		return err
	}
	return nil // other errors are reported per connection
}

// accessCheckTimeout limits the duration of checkForwardAccess. A timeout is not an error, because
// the server may respond to later connections.
const accessCheckTimeout = 5 * time.Second

// hasNamedPort reports whether the remote port of a mapping is a name.
func hasNamedPort(text string) bool {
	return strings.ContainsAny(text[strings.LastIndexByte(text, ':')+1:], "abcdefghijklmnopqrstuvwxyz")
}

// resolvePortNames replaces container port names with their numbers.
func resolvePortNames(ctx context.Context, cluster *client.Cluster, ref *skeinv1.ObjectRef, texts []string) ([]string, error) {
	object, _, err := resource.Read(ctx, cluster, ref)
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
		} else if hasNamedPort(text) {
			hint := "use a port number, because the containers have no named ports"
			if len(names) > 0 {
				hint = "available ports: " + strings.Join(slices.Sorted(maps.Keys(names)), ", ")
			}
			return nil, clierr.Usage(hint, "%s has no port %q", resource.FormatRef(ref), text[at:])
		}
	}
	return out, nil
}

// resolveTarget returns the object that arg refers to and, for a Service, its ports. If the target
// has several Pods, the server picks one for each connection. resolveTarget checks that at least
// one Pod is running, so that the command fails immediately rather than at the first connection.
func resolveTarget(ctx context.Context, cluster *client.Cluster, arg string) (*skeinv1.ObjectRef, map[string]uint16, error) {
	ref, _ := live.ContainerRef(ctx, cluster, cluster.Namespace, arg)
	kind := ref.GetKind()
	if resource.LookupKind(kind).Name == "Pod" {
		return ref, nil, checkRunning(ctx, cluster, ref)
	}
	object, _, err := resource.Read(ctx, cluster, ref)
	if err != nil {
		return nil, nil, err
	}
	selector := resource.PodSelector(object)
	if selector == "" && output.Field(object, "kind") == "Job" {
		selector = spec.LabelJobName + "=" + ref.GetName()
	}
	if selector == "" && resource.LookupKind(kind).Name == "Service" {
		return nil, nil, clierr.Usage("specify a Pod or deploy/NAME instead", "%s has no selector, so it has no Pods to forward to", arg)
	}
	if selector == "" {
		return nil, nil, clierr.Usage("specify a Pod, deploy/NAME or svc/NAME", "%s is not a Pod or a workload", arg)
	}
	resp, err := cluster.Get(ctx, &skeinv1.GetRequest{
		Kind: "pods", Namespace: cluster.Namespace, LabelSelector: selector,
		FieldSelector: "status.phase=Running", Format: skeinv1.Format_FORMAT_NAME,
	})
	if err != nil {
		return nil, nil, err
	}
	if len(resp.GetDocument()) == 0 {
		return nil, nil, clierr.Failed(fmt.Sprintf("run \"skein describe %s\" to see why", resource.FormatRef(ref)), "%s has no running Pods", arg)
	}
	if resource.LookupKind(kind).Name != "Service" {
		return ref, nil, nil
	}
	ports := map[string]uint16{}
	list, _ := output.Field(object, "spec", "ports").([]any)
	for _, p := range list {
		number := uint16(resource.PortNumber(output.Field(p, "port")))
		ports[strconv.Itoa(int(number))] = number
		if name, _ := output.Field(p, "name").(string); name != "" {
			ports[name] = number
		}
	}
	return ref, ports, nil
}

// checkRunning returns an error that describes the Pod's state unless the Pod is running.
func checkRunning(ctx context.Context, cluster *client.Cluster, pod *skeinv1.ObjectRef) error {
	object, _, err := resource.Read(ctx, cluster, pod)
	if err != nil {
		return err
	}
	phase, _ := output.Field(object, "status", "phase").(string)
	if phase == "Running" {
		return nil
	}
	state := cmp.Or(phase, "Pending")
	for _, list := range []string{"initContainerStatuses", "containerStatuses"} {
		containers, _ := output.Field(object, "status", list).([]any)
		for _, container := range containers {
			if reason, _ := output.Field(container, "state", "waiting", "reason").(string); reason != "" {
				state = fmt.Sprintf("%s (%s)", cmp.Or(phase, "Pending"), reason)
			}
		}
	}
	return clierr.Failed(fmt.Sprintf("run \"skein describe %s\" to see why", resource.FormatRef(pod)), "%s is not running: %s", resource.FormatRef(pod), state)
}

// tunnel forwards local connections to a Pod.
type tunnel struct {
	session *cmdutil.Session
	cluster *client.Cluster
	remote  *skeinv1.ObjectRef // a Pod, workload or Service
	wg      sync.WaitGroup
	mu      sync.Mutex // serializes writes to stderr
}

// listen starts accepting connections until ctx is done.
func (t *tunnel) listen(ctx context.Context, address string, m mapping, errs chan<- error) error {
	l, err := new(net.ListenConfig).Listen(ctx, "tcp", net.JoinHostPort(address, strconv.Itoa(int(m.local))))
	if err != nil {
		return clierr.Failed("choose another local port with LOCAL:REMOTE", "listen on port %d of %s: %s", m.local, address, unwrapOpError(err))
	}
	fmt.Fprintf(t.session.Stdout, "Forwarding from %s -> %d\n", l.Addr(), m.remote)
	t.wg.Go(func() {
		<-ctx.Done()
		_ = l.Close()
	})
	t.wg.Go(func() {
		for {
			conn, err := l.Accept()
			if ctx.Err() != nil {
				return
			}
			if err != nil {
				select {
				case errs <- fmt.Errorf("accept connection: %w", err):
				default:
				}
				return
			}
			t.wg.Go(func() {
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

// unwrapOpError strips the operation and address from a network error.
func unwrapOpError(err error) error {
	var op *net.OpError
	if errors.As(err, &op) {
		return op.Err
	}
	return err
}

// serve forwards one connection until both sides have closed it.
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
	defer func() { _ = stream.Close() }() // Receive reports any error
	if err := stream.Send(&skeinv1.PortForwardRequest{Pod: t.remote, Port: uint32(port)}); err != nil && !errors.Is(err, io.EOF) {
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
			return nil // the local client disconnected, which is not an error
		}
		if tcp, ok := conn.(*net.TCPConn); ok && msg.GetClosed() {
			_ = tcp.CloseWrite()
		}
	}
}

// send forwards data and then EOF from conn to stream. It returns false if reading from conn
// failed.
func send(conn net.Conn, stream skeinv1connect.InsideServicePortForwardClientStream) bool {
	defer func() { _ = stream.CloseSend() }() // unblocks the receiver
	buffer := make([]byte, 32<<10)
	for {
		n, err := conn.Read(buffer)
		if n > 0 && stream.Send(&skeinv1.PortForwardRequest{Data: append([]byte(nil), buffer[:n]...)}) != nil {
			return true // the receiver gets the error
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

// reset makes conn close with a reset, so that the local client sees the remote failure instead of
// a clean EOF. It returns err.
func reset(conn net.Conn, err error) error {
	if tcp, ok := conn.(*net.TCPConn); ok {
		_ = tcp.SetLinger(0)
	}
	return err
}
