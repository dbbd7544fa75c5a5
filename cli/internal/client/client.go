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
	"os"
	"strings"
	"syscall"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

const (
	DefaultSocket    = "/run/skein/skein.sock"
	DefaultNamespace = "default"
	// serverName is in every node's certificate, whatever its address is today.
	serverName = "skein"
	// A machine that lost its power sends no FIN: pings tell that it is gone.
	pingEvery   = 5 * time.Second
	dialTimeout = 5 * time.Second
)

// A Cluster is one to talk to: the calls, and how we got there.
type Cluster struct {
	skeinv1connect.ClusterServiceClient
	skeinv1connect.InsideServiceClient
	skeinv1connect.ImageServiceClient
	skeinv1connect.RolloutServiceClient
	skeinv1connect.ExplainServiceClient
	skeinv1connect.VolumeServiceClient
	skeinv1connect.StorageServiceClient
	skeinv1connect.VolumeBackupServiceClient
	skeinv1connect.ClusterBackupServiceClient
	Server    string // https://host:port or unix:///path
	caPEM     string
	Namespace string
}

// LabHint says what to look at where a lab of this machine does not answer; empty of any other cluster.
func LabHint(target *skeinv1.ClientContext) string {
	name, named := strings.CutPrefix(target.GetName(), "lab-")
	if !named && name != "lab" || !strings.HasPrefix(target.GetServer(), "https://127.0.0.1:") {
		return ""
	}
	flag := ""
	if named {
		flag = " --name " + textutil.ShellQuote(name)
	}
	return fmt.Sprintf("\"skeind lab status%s\" shows which nodes of the lab are on, \"skeind lab heal%s\" starts those that were killed", flag, flag)
}

func ChooseTarget(c *cli.Context) (*skeinv1.ClientContext, error) {
	if path := c.String("socket"); path != "" {
		return &skeinv1.ClientContext{Server: "unix://" + path, Token: c.String("token")}, nil
	}
	target, err := chooseContext(c)
	if err != nil {
		return nil, err
	}
	if server := c.String("server"); server != "" {
		target.Server = server
	}
	if file := c.String("ca"); file != "" {
		pem, err := os.ReadFile(file)
		if err != nil {
			return nil, clierr.Usage("", "read the CA: %s", err)
		}
		if string(pem) != target.GetCaPem() {
			target.CaPem, target.Token = string(pem), "" // another cluster must not learn this one's token
		}
	}
	if token := c.String("token"); token != "" {
		target.Token = token
	}
	if target.GetServer() != "" {
		return target, nil
	}
	if _, err := os.Stat(DefaultSocket); err != nil {
		return nil, clierr.Failed("add one with the line that \"skein token create --role admin\" prints on a node; \"skeind lab up\" raises one here",
			"there is no cluster to talk to: no context is selected and %s is not there", DefaultSocket)
	}
	target.Server = "unix://" + DefaultSocket
	return target, nil
}

// chooseContext returns a copy of the context that is asked for, or an empty one.
func chooseContext(c *cli.Context) (*skeinv1.ClientContext, error) {
	config, err := LoadConfig()
	if err != nil {
		return nil, err
	}
	name := c.String("context")
	if name == "" {
		name = config.GetCurrent()
	}
	if name == "" {
		return &skeinv1.ClientContext{}, nil
	}
	found, ok := FindContext(config, name)
	if !ok {
		return nil, ContextNotFound(config, name)
	}
	return found, nil
}

func Dial(target *skeinv1.ClientContext, verb string, more ...connect.ClientInterceptor) (*Cluster, error) {
	result := &Cluster{Server: target.GetServer(), caPEM: target.GetCaPem(), Namespace: target.GetNamespace()}
	base, transport, err := newTransport(target)
	if err != nil {
		return nil, err
	}
	client := overTransport(base, transport, target, append(more, telling(verb))...)
	result.ClusterServiceClient = skeinv1connect.NewClusterServiceClient(client)
	result.InsideServiceClient = skeinv1connect.NewInsideServiceClient(client)
	result.ImageServiceClient = skeinv1connect.NewImageServiceClient(client)
	result.RolloutServiceClient = skeinv1connect.NewRolloutServiceClient(client)
	result.ExplainServiceClient = skeinv1connect.NewExplainServiceClient(client)
	result.VolumeServiceClient = skeinv1connect.NewVolumeServiceClient(client)
	result.StorageServiceClient = skeinv1connect.NewStorageServiceClient(client)
	result.VolumeBackupServiceClient = skeinv1connect.NewVolumeBackupServiceClient(client)
	result.ClusterBackupServiceClient = skeinv1connect.NewClusterBackupServiceClient(client)
	return result, nil
}

func overTransport(base string, transport *http.Transport, target *skeinv1.ClientContext, more ...connect.ClientInterceptor) *connect.Client {
	return connect.NewClient(
		connecthttp.NewTransport(&http.Client{Transport: transport}, base, connecthttp.WithReadMaxBytes(0)), // lists are as long as the cluster is large
		append(more, bearer(target.GetToken()), explainTransport(target.GetServer()))...,
	)
}

// newTransport speaks HTTP/2 only: exec needs both directions at once.
func newTransport(target *skeinv1.ClientContext) (string, *http.Transport, error) {
	dialer := &net.Dialer{Timeout: dialTimeout}
	transport := &http.Transport{
		Protocols:           new(http.Protocols),
		HTTP2:               &http.HTTP2Config{SendPingTimeout: pingEvery, PingTimeout: pingEvery},
		TLSHandshakeTimeout: dialTimeout,
	}
	if path, ok := strings.CutPrefix(target.GetServer(), "unix://"); ok {
		transport.Protocols.SetUnencryptedHTTP2(true)
		transport.DialContext = func(ctx context.Context, _, _ string) (net.Conn, error) {
			return dialer.DialContext(ctx, "unix", path)
		}
		return "http://" + serverName, transport, nil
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
	transport.DialContext = dialer.DialContext
	transport.Proxy = http.ProxyFromEnvironment
	return "https://" + address, transport, nil
}

// ServerAddress takes https://host:port or host:port.
func ServerAddress(server string) (string, error) {
	if !strings.Contains(server, "://") {
		server = "https://" + server
	}
	u, err := url.Parse(server)
	if err != nil || u.Scheme != "https" || u.Port() == "" || strings.Trim(u.Path, "/") != "" {
		return "", clierr.Usage("", "%q is no address of an API: want https://HOST:PORT or unix:///PATH", server)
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

// telling says by which verb somebody changes something: objects remember it.
func telling(verb string) connect.ClientInterceptor {
	return func(next connect.ClientFunc) connect.ClientFunc {
		return func(ctx context.Context, spec connect.Spec) (connect.ClientStream, error) {
			if info, ok := connect.CallInfoForClientContext(ctx); ok && verb != "" {
				info.RequestHeader().Set("Skein-Verb", verb)
			}
			return next(ctx, spec)
		}
	}
}

// RequestTimeout ends a request that has one answer, when limit is over; 0: never. Those that wait or
// follow go on for as long as their verb says.
func RequestTimeout(limit time.Duration) connect.ClientInterceptor {
	return func(next connect.ClientFunc) connect.ClientFunc {
		return func(ctx context.Context, spec connect.Spec) (connect.ClientStream, error) {
			if limit > 0 && spec.StreamType == connect.StreamTypeUnary {
				var cancel context.CancelFunc
				ctx, cancel = context.WithTimeout(ctx, limit)
				context.AfterFunc(ctx, cancel) // the answer is read after this returns
			}
			return next(ctx, spec)
		}
	}
}

// explainTransport turns the errors of network and TLS, which reach us in
// whatever words a library chose, into an UnreachableError.
func explainTransport(server string) connect.ClientInterceptor {
	return func(next connect.ClientFunc) connect.ClientFunc {
		return func(ctx context.Context, spec connect.Spec) (connect.ClientStream, error) {
			stream, err := next(ctx, spec)
			if err != nil {
				return nil, transportError(ctx, server, err)
			}
			return explainedStream{ClientStream: stream, ctx: ctx, server: server}, nil
		}
	}
}

type explainedStream struct {
	connect.ClientStream
	ctx    context.Context //nolint:containedctx // a stream lives as long as the context of its call
	server string
}

func (s explainedStream) Send(msg any) error {
	return transportError(s.ctx, s.server, s.ClientStream.Send(msg))
}

func (s explainedStream) Receive(msg any) error {
	return transportError(s.ctx, s.server, s.ClientStream.Receive(msg))
}

func (s explainedStream) SendHeaders() error {
	return transportError(s.ctx, s.server, s.ClientStream.SendHeaders())
}

// transportError leaves alone what the server said and the end of a stream.
func transportError(ctx context.Context, server string, err error) error {
	var answer *connect.Error
	switch {
	case err == nil, errors.Is(err, io.EOF) && !errors.Is(err, io.ErrUnexpectedEOF):
		return err
	case ctx.Err() != nil:
		return ctx.Err()
	case errors.As(err, &answer) && answer.IsRemote():
		return err
	}
	return Unreachable(server, err)
}

// An UnreachableError is a cluster that did not answer, or stopped in the
// middle: unlike a refusal it is worth another try.
type UnreachableError struct {
	clierr.Failure
	cause error
}

func (e *UnreachableError) Unwrap() error { return e.cause }

// As lets it be told like any other failure.
func (e *UnreachableError) As(target any) bool {
	f, ok := target.(**clierr.Failure)
	if ok {
		*f = &e.Failure
	}
	return ok
}

// A streamError has the fields of the error of net/http that says that a server has reset
// an HTTP/2 stream, as errors.As demands.
type streamError struct {
	StreamID uint32
	Code     uint32
	Cause    error
}

func (e streamError) Error() string { return fmt.Sprintf("HTTP/2 stream reset with code %d", e.Code) }

// isReset tells whether a server has ended a call that it had taken. That it closes the
// whole connection (GOAWAY) is told by net/http as text alone; a test compares it with a
// server that does so.
func isReset(err error) bool {
	return errors.As(err, new(streamError)) || strings.Contains(err.Error(), "server sent GOAWAY")
}

func Unreachable(server string, err error) error {
	root := err
	for next := errors.Unwrap(root); next != nil; next = errors.Unwrap(root) {
		root = next
	}
	why := root.Error()
	if remote, ok := root.(*connect.Error); ok { //nolint:errorlint // the innermost one, without its code
		why = remote.Message()
	}
	u := &UnreachableError{cause: err, Failure: clierr.Failure{
		Message: fmt.Sprintf("cannot reach %s: %s", server, why),
		Code:    clierr.ExitFailed,
	}}
	// Other errors of HTTP/2 are of servers that are silent: the machine may be gone.
	if isReset(err) {
		u.Message = server + " broke off in the middle of its answer, as when another node becomes the leader"
		u.Hint = "try again"
		return u
	}
	local := strings.HasPrefix(server, "unix://")
	var certificate *tls.CertificateVerificationError
	switch {
	case errors.As(err, &certificate):
		u.Message = fmt.Sprintf("cannot trust %s: %s", server, root)
		u.Hint = "this context's CA is not that cluster's: add it anew with \"skein ctx add\""
	case local && errors.Is(err, fs.ErrPermission):
		u.Code = clierr.ExitForbidden
		u.Hint = "the socket is for root: use sudo, or a token with \"skein ctx add\""
	case local:
		u.Hint = "is the agent running? systemctl status skein; another cluster: skein ctx ls"
	case errors.Is(err, syscall.ECONNREFUSED):
		u.Hint = "no agent listens there: try another node with --server, or see \"skein ctx show\""
	default:
		u.Hint = "try another node with --server, or see \"skein ctx show\""
	}
	return u
}
