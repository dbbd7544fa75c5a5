// Package api serves the agent's client and peer APIs. It authenticates, authorizes and validates
// requests, writes to the store, forwards leader-only calls to the leader, and translates errors
// for clients. It makes no decisions about Pods.
package api

import (
	"io"
	"net/http"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"

	"github.com/skein-dev/skein/agent/api/adoption"
	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/api/clusterbackups"
	objects "github.com/skein-dev/skein/agent/api/connect"
	"github.com/skein-dev/skein/agent/api/directories"
	"github.com/skein-dev/skein/agent/api/dnszones"
	"github.com/skein-dev/skein/agent/api/dockerprojects"
	"github.com/skein-dev/skein/agent/api/dockervolumes"
	"github.com/skein-dev/skein/agent/api/hostrestores"
	"github.com/skein-dev/skein/agent/api/images"
	"github.com/skein-dev/skein/agent/api/inspection"
	"github.com/skein-dev/skein/agent/api/kube"
	"github.com/skein-dev/skein/agent/api/kube/podapi"
	"github.com/skein-dev/skein/agent/api/maintenance"
	"github.com/skein-dev/skein/agent/api/notifications"
	"github.com/skein-dev/skein/agent/api/pathmoves"
	"github.com/skein-dev/skein/agent/api/peer"
	"github.com/skein-dev/skein/agent/api/projectcopies"
	"github.com/skein-dev/skein/agent/api/projectnetworks"
	"github.com/skein-dev/skein/agent/api/releasefiles"
	"github.com/skein-dev/skein/agent/api/streaming"
	"github.com/skein-dev/skein/agent/api/tokenuse"
	"github.com/skein-dev/skein/agent/api/volumes"
	"github.com/skein-dev/skein/agent/object/inflight"
	"github.com/skein-dev/skein/internal/protocol/websession"
)

type (
	connectServer = objects.Server
	peerServer    = peer.Server
	streamServer  = streaming.Server
	imageServer   = images.Server
	volumeServer  = volumes.Server
)

// Server serves the APIs of one agent.
type Server struct {
	*backend.Server
	*connectServer
	*peerServer
	*streamServer
	*imageServer
	*volumeServer
	ProjectCopies   *projectcopies.Server
	Inspection      *inspection.Server
	ReleaseFiles    *releasefiles.Server
	ClusterBackups  *clusterbackups.Server
	Notifications   *notifications.Server
	Maintenance     *maintenance.Server
	TokenUse        *tokenuse.Recorder
	DNSZones        *dnszones.Server
	DockerProjects  *dockerprojects.Server
	DockerVolumes   *dockervolumes.Server
	ProjectNetworks *projectnetworks.Server
	PathMoves       *pathmoves.Server
	HostRestores    *hostrestores.Server
	Directories     *directories.Server

	kube                    *kube.Server
	accountStreams          *callLimit
	calls, streams, tunnels *callLimit
	memory                  inflight.Budget
	pages                   []Page
	roles                   roleCache
	browsers                *websession.Gate
	dashboard               http.Handler
	backupLister            *clusterbackups.ClaimLister
}

// New returns a Server. Serve ClientHandler, SocketHandler, NodeHandler and JoinHandler each on its
// own listener, because they authenticate callers differently.
func New(cfg backend.Config, pages ...Page) *Server {
	b := backend.New(cfg)
	services := newWebhookClient(b)
	b.Webhooks = newAdmitter(b, services)
	b.Aggregated = newAggregatedClient(b, services)
	c := streaming.New(b)
	i := images.New(b)
	p := peer.New(b, c, i)
	v := volumes.New(b)
	s := &Server{
		Server: b, connectServer: objects.New(b, c, i), peerServer: p, streamServer: c, imageServer: i, volumeServer: v,
		ProjectCopies:  projectcopies.New(b, i, v),
		Inspection:     inspection.New(b, c),
		ReleaseFiles:   releasefiles.New(b),
		ClusterBackups: clusterbackups.New(b, i, v), Notifications: notifications.New(b), Maintenance: maintenance.New(b), DNSZones: dnszones.New(b),
		TokenUse: tokenuse.New(b),
		calls:    newCallLimit(maxCalls), streams: newCallLimit(maxStreams), tunnels: newCallLimit(maxTunnels), accountStreams: newCallLimit(maxAccountStreams),
		pages: append(pages,
			Page{Path: peer.PathDiscovery, Leader: true, Handler: http.HandlerFunc(p.Discovery)},
			Page{Path: peer.PathAccountKeys, Leader: true, Handler: http.HandlerFunc(p.AccountKeys)},
		),
	}
	s.backupLister = clusterbackups.NewClaimLister(s.ClusterBackups)
	v.ClaimLister = s.backupLister
	s.PathMoves = pathmoves.New(b, v)
	s.HostRestores = hostrestores.New(b)
	s.Directories = directories.New(b)
	v.Directories = s.Directories
	s.DockerProjects = dockerprojects.New(b, s.Inspection)
	s.DockerVolumes = dockervolumes.New(b)
	s.ProjectNetworks = projectnetworks.New(b)
	s.Diagnoser.Inspector = s.Inspection
	s.Diagnoser.MoveIsHeld = s.DockerProjects.IsHeld
	s.kube = s.newKubeServer()
	s.dashboard = s.lazyDashboard()
	s.browsers = &websession.Gate{MaxAge: sessionMaxAge, MaxIdle: sessionMaxIdle}
	return s
}

// ClientHandler returns the handler for the client port. Callers authenticate with a bearer token.
func (s *Server) ClientHandler() http.Handler {
	return s.recovered(s.withBrowsers(s.handler(s.bearer)))
}

// SocketHandler returns the handler for the local socket, which only root can open.
func (s *Server) SocketHandler() http.Handler {
	return s.handler(func(*http.Request) (backend.Caller, error) {
		return backend.RootCaller(s.Cfg.Name, backend.RoleAdmin), nil
	})
}

func (s *Server) handler(authenticate func(*http.Request) (backend.Caller, error)) http.Handler {
	mux := http.NewServeMux()
	s.mountClientServices(mux)
	mux.HandleFunc("/", s.root)
	mux.Handle(websession.PathDashboard, s.dashboard)
	for _, p := range s.pages {
		s.registerPage(mux, p)
	}
	api := s.recovered(s.withKubernetes(authenticate, s.authenticated(authenticate, s.classify, s.routed(s.withServers(mux)))))
	s.registerSessions(mux, api)
	return api
}

// registerClientServices registers the services that clients call.
func (s *Server) registerClientServices(server *connect.Server) {
	s.RegisterObjects(server)
	s.RegisterContainers(server)
	s.RegisterImages(server)
	s.RegisterVolumes(server)
	adoption.Register(server, s.Server)
	s.ProjectCopies.Register(server)
	s.ReleaseFiles.Register(server)
	s.ClusterBackups.Register(server)
	s.ClusterBackups.Destinations.Register(server)
	s.Notifications.Register(server)
	s.Maintenance.Register(server)
	s.DNSZones.Register(server)
	s.DockerProjects.Register(server)
	s.DockerVolumes.Register(server)
	s.ProjectNetworks.Register(server)
	s.PathMoves.Register(server)
	s.HostRestores.Register(server)
}

// root handles requests that match no RPC or page.
func (s *Server) root(w http.ResponseWriter, r *http.Request) {
	if r.URL.Path != "/" {
		http.NotFound(w, r)
		return
	}
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	_, _ = io.WriteString(w, "skein "+s.Cfg.Versions.GetVersion()+", node "+s.Cfg.Name+". Use the skein CLI to connect.\n") // the client may have disconnected
}

// NodeHandler returns the handler for the peer port. Agents authenticate with their certificates.
// It also serves client calls that other agents forward.
func (s *Server) NodeHandler() http.Handler {
	mux := http.NewServeMux()
	server := connect.NewServer(s.translated)
	s.RegisterNodes(server)
	s.RegisterPeerContainers(server)
	s.RegisterPeerImages(server)
	s.RegisterPeerVolumes(server)
	s.Inspection.RegisterPeer(server)
	s.Maintenance.RegisterPeer(server)
	s.TokenUse.RegisterPeer(server)
	s.ReleaseFiles.RegisterPeer(server)
	s.DockerProjects.RegisterPeer(server)
	s.DockerVolumes.RegisterPeer(server)
	s.ProjectNetworks.RegisterPeer(server)
	s.PathMoves.RegisterPeer(server)
	s.HostRestores.RegisterPeer(server)
	s.Directories.RegisterPeer(server)
	s.ClusterBackups.Destinations.RegisterPeer(server)
	s.ClusterBackups.Projects.RegisterPeer(server)
	connecthttp.Mount(mux, server, connecthttp.WithReadMaxBytes(maxMessage),
		connecthttp.WithCompressors()) // compressing for each of 1,000 nodes would dominate the CPU cost

	forwarded := http.NewServeMux()
	s.mountClientServices(forwarded)
	for procedure := range procedures {
		mux.Handle(procedure, s.authenticated(s.forwardedCaller, connectCall, s.forwarded(forwarded)))
	}
	mux.HandleFunc("GET "+objects.PathAudit, s.ServeAuditLog)
	mux.Handle(pathKubernetes+"/", s.kubePeerHandler(s.forwardedCaller))
	mux.Handle(websession.PathDashboard, s.authenticated(s.forwardedCaller, dashboardCall, s.forwarded(s.dashboard)))
	mux.HandleFunc(pathIndex, s.serveIndex)
	mux.Handle("GET "+podapi.PathPeerMetrics, s.nodeMetrics().PeerHandler(s.Server))
	mux.Handle(pathCaller, s.authenticated(s.forwardedCaller, s.classify, s.forwarded(http.HandlerFunc(s.serveCallerRole))))
	for _, p := range s.pages {
		if p.Leader {
			s.registerPage(forwarded, p)
			mux.Handle(p.Path, s.authenticated(s.forwardedCaller, s.classify, s.forwarded(forwarded)))
		}
	}
	return s.recovered(mux)
}

// JoinHandler returns the handler that issues certificates to joining nodes.
func (s *Server) JoinHandler() http.Handler {
	mux := http.NewServeMux()
	server := connect.NewServer(s.translated)
	s.RegisterJoin(server)
	connecthttp.Mount(mux, server, connecthttp.WithReadMaxBytes(16<<10))
	return s.recovered(mux)
}
