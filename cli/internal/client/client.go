// Package client connects to a cluster's API. It handles contexts, TLS, authentication and
// transport errors.
package client

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"syscall"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/internal/protocol/rpczstd"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

const (
	DefaultSocket    = "/run/skein/skein.sock"
	DefaultNamespace = "default"
	// ServerName is in every node's certificate, regardless of the node's address.
	ServerName = "skein"
	// A host that loses power sends no FIN, so pings are needed to detect it.
	pingInterval = 5 * time.Second
	dialTimeout  = 5 * time.Second
	// A call that can continue on another node gives up sooner.
	quickPingInterval = time.Second
	quickPingTimeout  = 3 * time.Second
)

// Cluster is a connection to a cluster: its API clients and the settings used to reach it.
type Cluster struct {
	skeinv1connect.ClusterServiceClient
	skeinv1connect.InsideServiceClient
	skeinv1connect.ImageServiceClient
	skeinv1connect.RolloutServiceClient
	skeinv1connect.ExplainServiceClient
	skeinv1connect.PlacementServiceClient
	skeinv1connect.MaintenanceServiceClient
	skeinv1connect.VolumeServiceClient
	skeinv1connect.StorageServiceClient
	skeinv1connect.VolumeBackupServiceClient
	skeinv1connect.VolumeSnapshotServiceClient
	skeinv1connect.ClusterBackupServiceClient
	skeinv1connect.NotificationServiceClient
	skeinv1connect.DNSServiceClient
	skeinv1connect.RouterLogServiceClient
	skeinv1connect.VolumeSnapshotReadServiceClient
	skeinv1connect.PathMoveServiceClient
	skeinv1connect.UnknownVolumeServiceClient
	skeinv1connect.ProjectCopyServiceClient
	skeinv1connect.ReleaseFileServiceClient
	skeinv1connect.DockerProjectServiceClient
	skeinv1connect.DockerVolumeServiceClient
	skeinv1connect.ProjectNetworkServiceClient
	skeinv1connect.StagedRestoreServiceClient
	skeinv1connect.BackupDestinationServiceClient
	skeinv1connect.HostRestoreServiceClient
	Server string // as configured: https://host:port or unix:///path
	// ActiveServer returns the server in use, which differs from Server after a failover.
	ActiveServer func() string
	Namespace    string
	target       Target
	repeater     *repeater                      // shared by copies of the Cluster; nil disables repetition
	formats      *formatGuard                   // shared by copies of the Cluster
	redial       func(Target) (*Cluster, error) // calls Dial with the same other arguments
}

// LabHint returns troubleshooting advice for the case that a local lab does not respond. It returns
// "" if target is not a local lab.
func LabHint(target *skeinv1.ClientContext) string {
	name, named := strings.CutPrefix(target.GetName(), "lab-")
	if !named && name != "lab" || !strings.HasPrefix(target.GetServer(), "https://127.0.0.1:") {
		return ""
	}
	flag := ""
	if named {
		flag = " --name " + textutil.ShellQuote(name)
	}
	return fmt.Sprintf(`run "skeind lab status%s" to see which lab nodes are running, or "skeind lab heal%s" to restart killed nodes`, flag, flag)
}

// Dial returns a client for a cluster. It does not send a request.
func Dial(target Target, command string, interceptors ...connect.ClientInterceptor) (*Cluster, error) {
	link, err := newLink(target)
	if err != nil {
		return nil, err
	}
	result := &Cluster{Server: target.GetServer(), ActiveServer: link.server, Namespace: target.GetNamespace(), target: target}
	result.redial = func(other Target) (*Cluster, error) { return Dial(other, command, interceptors...) }
	result.repeater = &repeater{notify: target.Retrying}
	result.formats = &formatGuard{}
	link.transport = formatTransport{observingTransport{link.transport, result.repeater}, result.formats}
	all := slices.Concat([]connect.ClientInterceptor{result.formats.intercept}, interceptors)
	client := newClient(link, target.GetToken(), append(all, result.repeater.intercept, commandHeader(command))...)
	result.ClusterServiceClient = skeinv1connect.NewClusterServiceClient(client)
	result.formats.version = result.Version
	result.InsideServiceClient = skeinv1connect.NewInsideServiceClient(client)
	result.ImageServiceClient = skeinv1connect.NewImageServiceClient(client)
	result.RolloutServiceClient = skeinv1connect.NewRolloutServiceClient(client)
	result.RouterLogServiceClient = skeinv1connect.NewRouterLogServiceClient(client)
	result.ExplainServiceClient = skeinv1connect.NewExplainServiceClient(client)
	result.MaintenanceServiceClient = skeinv1connect.NewMaintenanceServiceClient(client)
	result.PlacementServiceClient = skeinv1connect.NewPlacementServiceClient(client)
	result.VolumeServiceClient = skeinv1connect.NewVolumeServiceClient(client)
	result.StorageServiceClient = skeinv1connect.NewStorageServiceClient(client)
	result.VolumeBackupServiceClient = skeinv1connect.NewVolumeBackupServiceClient(client)
	result.VolumeSnapshotServiceClient = skeinv1connect.NewVolumeSnapshotServiceClient(client)
	result.VolumeSnapshotReadServiceClient = skeinv1connect.NewVolumeSnapshotReadServiceClient(client)
	result.UnknownVolumeServiceClient = skeinv1connect.NewUnknownVolumeServiceClient(client)
	result.PathMoveServiceClient = skeinv1connect.NewPathMoveServiceClient(client)
	result.ProjectCopyServiceClient = skeinv1connect.NewProjectCopyServiceClient(client)
	result.ReleaseFileServiceClient = skeinv1connect.NewReleaseFileServiceClient(client)
	result.DockerProjectServiceClient = skeinv1connect.NewDockerProjectServiceClient(client)
	result.DockerVolumeServiceClient = skeinv1connect.NewDockerVolumeServiceClient(client)
	result.ProjectNetworkServiceClient = skeinv1connect.NewProjectNetworkServiceClient(client)
	result.StagedRestoreServiceClient = skeinv1connect.NewStagedRestoreServiceClient(client)
	result.HostRestoreServiceClient = skeinv1connect.NewHostRestoreServiceClient(client)
	result.BackupDestinationServiceClient = skeinv1connect.NewBackupDestinationServiceClient(client)
	result.NotificationServiceClient = skeinv1connect.NewNotificationServiceClient(client)
	result.DNSServiceClient = skeinv1connect.NewDNSServiceClient(client)
	result.ClusterBackupServiceClient = skeinv1connect.NewClusterBackupServiceClient(client)
	return result, nil
}

// A link carries requests to a cluster.
type link struct {
	base      string // the URL to send requests to
	transport http.RoundTripper
	server    func() string // returns the server in use
}

// newLink returns a link that fails over, unless the target has only one server.
func newLink(target Target) (link, error) {
	base, transport, err := newTransport(target)
	if err != nil {
		return link{}, err
	}
	if !target.Learns() && len(target.Only) < 2 {
		return link{base, transport, target.GetServer}, nil
	}
	f, err := newFailover(target, transport)
	if err != nil {
		return link{}, err
	}
	return link{base, f, f.server}, nil
}

func newClient(l link, token string, interceptors ...connect.ClientInterceptor) *connect.Client {
	transport := connecthttp.NewTransport(&http.Client{Transport: busyTransport{l.transport}}, l.base,
		connecthttp.WithReadMaxBytes(0), // list responses grow with the cluster
		connecthttp.WithCompressors(new(rpczstd.Compressor)),
	)
	return connect.NewClient(transport, append(interceptors, bearer(token), explainOutcome(l.server), explainTransport(l.server))...)
}

// newTransport returns the base URL and a transport. The transport uses only HTTP/2, because exec
// needs bidirectional streams.
func newTransport(target Target) (string, *http.Transport, error) {
	dial := target.Dial
	if dial == nil {
		dial = (&net.Dialer{Timeout: dialTimeout}).DialContext
	}

	transport := &http.Transport{
		Protocols:           new(http.Protocols),
		HTTP2:               &http.HTTP2Config{SendPingTimeout: pingInterval, PingTimeout: pingInterval},
		TLSHandshakeTimeout: dialTimeout,
	}
	if path, ok := strings.CutPrefix(target.GetServer(), "unix://"); ok {
		transport.Protocols.SetUnencryptedHTTP2(true)
		transport.DialContext = func(ctx context.Context, _, _ string) (net.Conn, error) {
			return dial(ctx, "unix", path)
		}
		return "http://" + ServerName, transport, nil
	}
	address, err := ServerAddress(target.GetServer())
	if err != nil {
		return "", nil, err
	}
	transport.TLSClientConfig, err = TLSConfig("https://"+address, target.GetCaPem(), target.GetToken())
	if err != nil {
		return "", nil, err
	}
	transport.Protocols.SetHTTP2(true)
	transport.DialContext = dial
	if target.Dial == nil {
		transport.Proxy = http.ProxyFromEnvironment
	}
	return "https://" + address, transport, nil
}

// ServerAddress returns the host:port of a server given as https://host:port or host:port.
func ServerAddress(server string) (string, error) {
	if !strings.Contains(server, "://") {
		server = "https://" + server
	}
	u, err := url.Parse(server)
	if err != nil || u.Scheme != "https" || u.Port() == "" || strings.Trim(u.Path, "/") != "" {
		return "", clierr.Usage("", "invalid server address %q: expected https://HOST:PORT or unix:///PATH", server)
	}
	return u.Host, nil
}

func bearer(token string) connect.ClientInterceptor {
	return func(next connect.ClientFunc) connect.ClientFunc {
		if token == "" {
			return next
		}
		return func(ctx context.Context, spec connect.Spec) (connect.ClientStream, error) {
			if info, ok := connect.CallInfoForClientContext(ctx); ok {
				info.RequestHeader().Set("Authorization", "Bearer "+token)
			}
			return next(ctx, spec)
		}
	}
}

// commandHeader sends the name of the command with each request, so that objects can record which
// command changed them.
func commandHeader(command string) connect.ClientInterceptor {
	return func(next connect.ClientFunc) connect.ClientFunc {
		return func(ctx context.Context, spec connect.Spec) (connect.ClientStream, error) {
			if info, ok := connect.CallInfoForClientContext(ctx); ok && command != "" {
				info.RequestHeader().Set("Skein-Verb", command)
			}
			return next(ctx, spec)
		}
	}
}

// RequestTimeout limits unary requests to the given duration; 0 means no limit. Streams that wait
// or follow use their command's own timeout.
func RequestTimeout(limit time.Duration) connect.ClientInterceptor {
	return func(next connect.ClientFunc) connect.ClientFunc {
		return func(ctx context.Context, spec connect.Spec) (connect.ClientStream, error) {
			if limit > 0 && spec.StreamType == connect.StreamTypeUnary {
				var cancel context.CancelFunc
				ctx, cancel = context.WithTimeout(ctx, limit)
				context.AfterFunc(ctx, cancel) // the response is read after this function returns
			}
			return next(ctx, spec)
		}
	}
}

// explainTransport converts network and TLS errors into an UnreachableError, so that the message
// does not depend on a library's wording.
func explainTransport(server func() string) connect.ClientInterceptor {
	return func(next connect.ClientFunc) connect.ClientFunc {
		return func(ctx context.Context, spec connect.Spec) (connect.ClientStream, error) {
			stream, err := next(ctx, spec)
			if err != nil {
				return nil, transportError(ctx, server(), err)
			}
			return explainedStream{ClientStream: stream, ctx: ctx, server: server}, nil
		}
	}
}

type explainedStream struct {
	connect.ClientStream
	ctx    context.Context
	server func() string
}

func (s explainedStream) Send(msg any) error {
	return s.explain(s.ClientStream.Send(msg))
}

func (s explainedStream) Receive(msg any) error {
	return s.explain(s.ClientStream.Receive(msg))
}

func (s explainedStream) SendHeaders() error {
	return s.explain(s.ClientStream.SendHeaders())
}

func (s explainedStream) explain(err error) error {
	if err == nil {
		return nil
	}
	return transportError(s.ctx, s.server(), err)
}

// transportError wraps an error with Unreachable, unless it is the server's answer or io.EOF.
func transportError(ctx context.Context, server string, err error) error {
	var connectErr *connect.Error
	switch {
	case err == nil, errors.Is(err, io.EOF) && !errors.Is(err, io.ErrUnexpectedEOF):
		return err
	case ctx.Err() != nil:
		return ctx.Err()
	case errors.As(err, &connectErr) && connectErr.IsRemote():
		return err
	case IsUnimplemented(err): // a cluster answers a service that it lacks with a plain 404
		return connect.NewError(connect.CodeUnimplemented, "the cluster does not support this request")
	}
	return Unreachable(server, err)
}

// UnreachableError indicates that the cluster did not respond or stopped mid-response. Unlike a
// request that the cluster rejected, such a request is worth retrying.
type UnreachableError struct {
	clierr.Failure
	cause error
}

func (e *UnreachableError) Unwrap() error { return e.cause }

// As lets errors.As find the embedded Failure.
func (e *UnreachableError) As(target any) bool {
	f, ok := target.(**clierr.Failure)
	if ok {
		*f = &e.Failure
	}
	return ok
}

// streamError has the same fields as net/http's unexported HTTP/2 stream error, so that errors.As
// can match that error.
type streamError struct {
	StreamID uint32
	Code     uint32
	Cause    error
}

func (e streamError) Error() string { return fmt.Sprintf("HTTP/2 stream reset with code %d", e.Code) }

// isReset reports whether the server aborted a call that it had accepted. net/http reports a GOAWAY
// only as text; a test checks that text against a real connection.
func isReset(err error) bool {
	return errors.As(err, new(streamError)) || strings.Contains(err.Error(), "server sent GOAWAY")
}

func Unreachable(server string, err error) error {
	none, _ := errors.AsType[*noServerError](err)
	if none != nil {
		server = "https://" + none.address
	}
	root := err
	for next := errors.Unwrap(root); next != nil; next = errors.Unwrap(root) {
		root = next
	}
	reason := root.Error()
	if remote, ok := root.(*connect.Error); ok { //nolint:errorlint // only the innermost error, without its code
		reason = remote.Message()
	}
	u := &UnreachableError{cause: err, Failure: clierr.Failure{
		Message: fmt.Sprintf("cannot reach %s: %s", server, reason),
		Code:    clierr.ExitFailed,
	}}
	// Other HTTP/2 errors mean that the server is silent and its host may be down.
	if isReset(err) {
		u.Message = server + " closed the connection mid-response, possibly because of a leader change"
		u.Hint = "try again"
		return u
	}
	local := strings.HasPrefix(server, "unix://")
	var certificate *tls.CertificateVerificationError
	switch {
	case errors.As(err, &certificate):
		u.Message = fmt.Sprintf("cannot verify %s: %s", server, root)
		u.Hint = `this context's CA does not match the cluster; add the context again with "skein ctx add --force"`
	case local && errors.Is(err, fs.ErrPermission):
		u.Code = clierr.ExitForbidden
		u.Hint = socketDeniedHint
	case local:
		u.Hint = "check that the agent is running: systemctl status skein; to list other clusters: skein ctx ls"
	case none != nil && none.others > 0:
		u.Message += "; the cluster's other addresses failed too"
		u.Hint = `check this computer's network and "skein ctx show"; if the nodes have new addresses, use "skein ctx add --force"`
	case errors.Is(err, syscall.ECONNREFUSED):
		u.Hint = `no agent is listening at that address: try another node with --server, or check "skein ctx show"`
	default:
		u.Hint = `try another node with --server, or check "skein ctx show"`
	}
	return u
}
