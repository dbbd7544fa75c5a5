package agenttest

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"net/netip"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// An apiClient calls the API of one node from a separate host.
type apiClient struct {
	skeinv1connect.ClusterServiceClient
	skeinv1connect.RolloutServiceClient
	skeinv1connect.ExplainServiceClient
	skeinv1connect.VolumeServiceClient
	skeinv1connect.VolumeBackupServiceClient
	skeinv1connect.NotificationServiceClient
	skeinv1connect.PlacementServiceClient
	skeinv1connect.MaintenanceServiceClient
	skeinv1connect.DockerProjectServiceClient
	skeinv1connect.ProjectNetworkServiceClient
	transport *http.Transport
}

func (p *apiClient) close() { p.transport.CloseIdleConnections() }

// adminToken creates an admin token through a machine's local socket.
func (c *Cluster) adminToken(m *Machine) string {
	transport := &http.Transport{Protocols: new(http.Protocols)}
	transport.Protocols.SetUnencryptedHTTP2(true)
	transport.DialContext = func(ctx context.Context, _, _ string) (net.Conn, error) {
		return m.host.Dial(ctx, netip.AddrPortFrom(m.addr.Addr(), socketPort))
	}
	root := skeinv1connect.NewClusterServiceClient(connect.NewClient(
		connecthttp.NewTransport(&http.Client{Transport: transport}, "http://skein")))
	defer transport.CloseIdleConnections()
	var token string
	c.eventually(time.Minute, "an admin token is created through the local socket", func() string {
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		defer cancel()
		res, err := root.CreateToken(ctx, &skeinv1.CreateTokenRequest{Role: "admin"})
		if err != nil {
			return err.Error()
		}
		token = res.GetToken()
		return ""
	})
	return token
}

// newClient returns a client that connects to a machine's API port with TLS and the admin token.
func (c *Cluster) newClient(number int, m *Machine) *apiClient {
	host := c.net.Host(netip.AddrFrom4([4]byte{10, 0, 9, byte(number + 1)}))
	transport := &http.Transport{Protocols: new(http.Protocols), TLSHandshakeTimeout: 3 * time.Second}
	transport.Protocols.SetHTTP2(true)
	transport.HTTP2 = &http.HTTP2Config{SendPingTimeout: 2 * time.Second, PingTimeout: 2 * time.Second}
	transport.TLSClientConfig = &tls.Config{MinVersion: tls.VersionTLS13, ServerName: "skein", InsecureSkipVerify: true}
	transport.DialContext = func(ctx context.Context, _, _ string) (net.Conn, error) {
		ctx, cancel := context.WithTimeout(ctx, dialTimeout)
		defer cancel()
		return host.Dial(ctx, m.addr)
	}
	bearer := func(next connect.ClientFunc) connect.ClientFunc {
		return func(ctx context.Context, spec connect.Spec) (connect.ClientStream, error) {
			if info, ok := connect.CallInfoForClientContext(ctx); ok {
				info.RequestHeader().Set("Authorization", "Bearer "+c.admin)
			}
			return next(ctx, spec)
		}
	}
	client := connect.NewClient(connecthttp.NewTransport(&http.Client{Transport: transport}, "https://"+m.addr.String()), bearer)
	return &apiClient{
		skeinv1connect.NewClusterServiceClient(client), skeinv1connect.NewRolloutServiceClient(client), skeinv1connect.NewExplainServiceClient(client),
		skeinv1connect.NewVolumeServiceClient(client), skeinv1connect.NewVolumeBackupServiceClient(client), skeinv1connect.NewNotificationServiceClient(client),
		skeinv1connect.NewPlacementServiceClient(client), skeinv1connect.NewMaintenanceServiceClient(client),
		skeinv1connect.NewDockerProjectServiceClient(client), skeinv1connect.NewProjectNetworkServiceClient(client), transport,
	}
}
