// Package api owns the doors of an agent: what people and other agents may ask,
// who they are, and what they are told when it does not work. It decides
// nothing about Pods: it validates, authorises, writes to the store, and passes
// on to the leader what only the leader can do.
package api

import (
	"io"
	"net/http"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/api/clusterbackups"
	objects "github.com/skein-dev/skein/agent/api/connect"
	"github.com/skein-dev/skein/agent/api/images"
	"github.com/skein-dev/skein/agent/api/peer"
	"github.com/skein-dev/skein/agent/api/streaming"
	"github.com/skein-dev/skein/agent/api/volumes"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

type (
	connectServer = objects.Server
	peerServer    = peer.Server
	streamServer  = streaming.Server
	imageServer   = images.Server
	volumeServer  = volumes.Server
)

// A Server answers for one agent.
type Server struct {
	*backend.Server
	*connectServer
	*peerServer
	*streamServer
	*imageServer
	*volumeServer
	ClusterBackups *clusterbackups.Server

	calls, streams, tunnels *callLimit
	pages                   []Page
	judgements              judgements
}

// New returns a server; its handlers go on the listeners they are named for.
func New(cfg backend.Config, pages ...Page) *Server {
	b := backend.New(cfg)
	c, i := streaming.New(b), images.New(b)
	p, v := peer.New(b, c, i), volumes.New(b)
	return &Server{
		Server: b, connectServer: objects.New(b, c, i), peerServer: p, streamServer: c, imageServer: i, volumeServer: v,
		ClusterBackups: clusterbackups.New(b, i, v),
		calls:          newCallLimit(maxCalls), streams: newCallLimit(maxStreams), tunnels: newCallLimit(maxTunnels),
		pages: append(pages,
			Page{Path: peer.PathDiscovery, Role: backend.RoleMetrics, Leader: true, Handler: http.HandlerFunc(p.Discovery)},
			Page{Path: peer.PathAccountKeys, Role: backend.RoleMetrics, Leader: true, Handler: http.HandlerFunc(p.AccountKeys)},
		),
	}
}

// maxMessage bounds one message, in bytes. A manifest is refused above 4 MiB
// with a better sentence.
const maxMessage = 8 << 20

// People handles the port that people reach: a bearer token says who they are.
func (s *Server) People() http.Handler {
	return s.handler(s.bearer)
}

// Socket handles the local socket, which only root can open.
func (s *Server) Socket() http.Handler {
	return s.handler(func(*http.Request) (backend.Caller, error) {
		return backend.Caller{Name: "root@" + s.Cfg.Name, Role: backend.RoleAdmin, Local: true}, nil
	})
}

func (s *Server) handler(who func(*http.Request) (backend.Caller, error)) http.Handler {
	mux := http.NewServeMux()
	server := connect.NewServer(s.translated)
	s.registerPeople(server)
	connecthttp.Mount(mux, server, connecthttp.WithReadMaxBytes(maxMessage), connecthttp.WithCompressors(s.Packer()), connecthttp.WithCompressMinBytes(objects.PackedFrom))
	mux.HandleFunc("/", s.root)
	for _, p := range s.pages {
		s.registerPage(mux, p)
	}
	return s.recovered(s.authenticated(who, s.classify, s.routed(mux)))
}

// registerPeople has server answer what people ask.
func (s *Server) registerPeople(server *connect.Server) {
	s.RegisterObjects(server)
	s.RegisterContainers(server)
	s.RegisterImages(server)
	s.RegisterVolumes(server)
	s.ClusterBackups.Register(server)
}

// root answers what is no call.
func (s *Server) root(w http.ResponseWriter, r *http.Request) {
	if r.URL.Path != "/" {
		http.NotFound(w, r)
		return
	}
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	_, _ = io.WriteString(w, "skein "+s.Cfg.Version+", node "+s.Cfg.Name+". Reach it with the skein command line.\n") // the client may be gone
}

// Node handles the port of agents: their certificate has said who they are.
// It also takes the calls of people that another agent passes on.
func (s *Server) Node() http.Handler {
	mux := http.NewServeMux()
	server := connect.NewServer(s.translated)
	s.RegisterNodes(server)
	s.RegisterContainersToNodes(server)
	s.RegisterImagesToNodes(server)
	s.RegisterVolumesToNodes(server)
	connecthttp.Mount(mux, server, connecthttp.WithReadMaxBytes(maxMessage),
		connecthttp.WithCompressors()) // the same goes to each of a thousand nodes, and to compress it costs more than all else

	forwarded := http.NewServeMux()
	people := connect.NewServer(s.translated)
	s.registerPeople(people)
	connecthttp.Mount(forwarded, people, connecthttp.WithReadMaxBytes(maxMessage), connecthttp.WithCompressors(s.Packer()), connecthttp.WithCompressMinBytes(objects.PackedFrom))
	mux.Handle("/"+skeinv1connect.ClusterServiceName+"/", s.authenticated(s.forwardedCaller, connectCall, s.forwarded(forwarded)))
	mux.Handle("/"+skeinv1connect.InsideServiceName+"/", s.authenticated(s.forwardedCaller, connectCall, s.forwarded(forwarded)))
	mux.Handle("/"+skeinv1connect.ImageServiceName+"/", s.authenticated(s.forwardedCaller, connectCall, s.forwarded(forwarded)))
	mux.Handle("/"+skeinv1connect.RolloutServiceName+"/", s.authenticated(s.forwardedCaller, connectCall, s.forwarded(forwarded)))
	mux.Handle("/"+skeinv1connect.ExplainServiceName+"/", s.authenticated(s.forwardedCaller, connectCall, s.forwarded(forwarded)))
	mux.Handle("/"+skeinv1connect.StorageServiceName+"/", s.authenticated(s.forwardedCaller, connectCall, s.forwarded(forwarded)))
	mux.Handle("/"+skeinv1connect.VolumeBackupServiceName+"/", s.authenticated(s.forwardedCaller, connectCall, s.forwarded(forwarded)))
	mux.Handle("/"+skeinv1connect.VolumeServiceName+"/", s.authenticated(s.forwardedCaller, connectCall, s.forwarded(forwarded)))
	mux.Handle("/"+skeinv1connect.ClusterBackupServiceName+"/", s.authenticated(s.forwardedCaller, connectCall, s.forwarded(forwarded)))
	mux.Handle(pathCaller, s.authenticated(s.forwardedCaller, s.classify, s.forwarded(http.HandlerFunc(s.tellCaller))))
	for _, p := range s.pages {
		if p.Leader {
			s.registerPage(forwarded, p)
			mux.Handle(p.Path, s.authenticated(s.forwardedCaller, s.classify, s.forwarded(forwarded)))
		}
	}
	return s.recovered(mux)
}

// Join handles the exchange that gives a machine its certificate.
func (s *Server) Join() http.Handler {
	mux := http.NewServeMux()
	server := connect.NewServer(s.translated)
	s.RegisterJoin(server)
	connecthttp.Mount(mux, server, connecthttp.WithReadMaxBytes(16<<10))
	return s.recovered(mux)
}
