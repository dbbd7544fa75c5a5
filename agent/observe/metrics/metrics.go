// Package metrics serves an agent's Prometheus metrics. It defines the name, labels and help of
// every metric, and computes the values at scrape time. A metric that has an equivalent in
// cAdvisor, the node exporter or kube-state-metrics uses the same name. The package keeps no state
// between scrapes. It reads no Secrets except the TLS certificates of Ingresses. The API server
// authorizes requests.
package metrics

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"github.com/prometheus/procfs"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Paths of the metrics endpoints.
const (
	PathNode     = "/metrics"          // this node and its Pods
	PathCAdvisor = "/metrics/cadvisor" // the container metrics of PathNode, where a kubelet serves them
	PathCluster  = "/metrics/cluster"  // the cluster, as seen by the leader
	PathTargets  = "/metrics/targets"  // Prometheus HTTP service discovery
)

// Consensus is the local Raft node.
type Consensus interface {
	Store() *state.Store
	IsLeader() bool
	Leader() string
	Term() uint64
	Contact() time.Time
	Members() ([]consensus.Member, uint64, error)
	Progress(name string) (consensus.Progress, bool)
}

// A Peer is another node, as seen by gossip.
type Peer struct {
	Name      string
	State     string        // alive, suspect, agent-gone, dead or left
	RoundTrip time.Duration // round-trip time of the last successful probe; 0 if none
}

// A Controller holds the work queue statistics of one of the leader's controllers.
type Controller struct {
	Name       string
	Ready      int // keys to be reconciled now
	Waiting    int // keys to be reconciled later
	Reconciled uint64
	Failed     uint64        // subset of Reconciled
	Busy       time.Duration // total time spent reconciling
}

// Config configures a Server.
type Config struct {
	Name      string // this node's name
	Version   string
	Consensus Consensus
	Peers     func() []Peer
	// Sealer decrypts the Secrets that hold the certificates of Ingresses. If it is nil, those
	// certificates are not reported.
	Sealer object.Sealer
	// Controllers returns this node's controllers while it is the leader.
	Controllers func() []Controller
	// Pods returns this node's Pods. Samples returns the usage of their containers.
	Pods    func() []*state.Row
	Samples func(context.Context) ([]*skeinv1.ContainerSample, error)
	// Traffic returns statistics on the Service traffic that passed through this node.
	Traffic func(context.Context) ([]*skeinv1.ServiceTraffic, error)
	// Router returns the state of the HTTP router, or nil if this node does not run one. The field
	// itself may be nil.
	Router func(context.Context) *Router
	// SelfTest returns the state of the network self-test. It may be nil.
	SelfTest func() SelfTest
	// Volumes returns this node's volumes and their last measured usage. It may be nil.
	Volumes func() (*storage.VolumeAssignment, *skeinv1.VolumeUsageResponse, error)
	// Mirrors returns the cluster's mirrored volumes. It may be nil.
	Mirrors func() []Mirror
	// PodLink returns the name of the host-side interface for a Pod UID. All such names start with
	// PodLinks.
	PodLink  func(uid string) string
	PodLinks string
	DataDir  string
	Logger   *slog.Logger
}

// A Server serves metrics.
type Server struct {
	cfg   Config
	log   *slog.Logger
	mount *procfs.MountInfo // mount that contains the data directory
	slots chan struct{}     // limits concurrent scrapes

	process *prometheus.Registry // Go runtime and process metrics
}

// maxScrapes limits concurrent scrapes.
const maxScrapes = 4

// New returns a Server.
func New(cfg Config) *Server {
	process := prometheus.NewRegistry()
	process.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	return &Server{
		cfg: cfg, log: cfg.Logger.With("component", "metrics"), mount: findMount(cfg.DataDir), slots: make(chan struct{}, maxScrapes), process: process,
	}
}

// A source provides a group of metrics.
type source interface{ collect(out *sink) }

// Node returns a handler for the metrics of this node, its Pods and its agent.
func (s *Server) Node() http.Handler { return s.handler(s.node) }

// paramContainers is the query parameter that selects whether the Kubelet handler includes the
// container metrics.
const paramContainers = "containers"

// formatKubelet is the stored format of the first release with the Kubelet handler.
const formatKubelet = 13

// Kubelet is like Node, but omits the metrics of CAdvisor by default. Configurations for Kubernetes
// scrape both paths, and would count each container several times. A cluster that was created with
// an earlier format includes them by default, because its configurations may scrape only this path.
func (s *Server) Kubelet(initialFormat func() uint32) http.Handler {
	all := s.Node()
	own := s.handler(func(ctx context.Context) (prometheus.Gatherer, error) { return s.nodeWith(ctx, nil) })
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if v := r.URL.Query().Get(paramContainers); v == "true" || v != "false" && initialFormat() < formatKubelet {
			all.ServeHTTP(w, r)
			return
		}
		own.ServeHTTP(w, r)
	})
}

func (s *Server) node(ctx context.Context) (prometheus.Gatherer, error) {
	return s.nodeWith(ctx, s.containerSources)
}

// nodeWith gathers the metrics of the node and its agent, and those of more unless it is nil.
func (s *Server) nodeWith(ctx context.Context, more func(context.Context, procfs.NetDev, *sink) []source) (prometheus.Gatherer, error) {
	proc, err := procfs.NewDefaultFS()
	if err != nil {
		return nil, err
	}
	links, err := proc.NetDev()
	if err != nil {
		return nil, err
	}
	out := &sink{}
	var sources []source
	if more != nil {
		sources = more(ctx, links, out)
	}
	trafficSource := &traffic{}
	trafficSource.services, trafficSource.err = s.cfg.Traffic(ctx)
	if s.cfg.Router != nil {
		s.cfg.Router(ctx).collect(out)
	}
	if s.cfg.SelfTest != nil {
		s.cfg.SelfTest().collect(out)
	}
	registry := gather(out, append(sources, trafficSource,
		&host{proc: proc, dataDir: s.cfg.DataDir, mount: s.mount, links: links, podLink: s.cfg.PodLinks},
		&self{s.cfg},
		&volumeStats{s.cfg.Volumes},
	)...)
	return prometheus.Gatherers{s.process, registry}, nil
}

// CAdvisor returns a handler for the metrics of this node's containers.
func (s *Server) CAdvisor() http.Handler { return s.handler(s.cadvisor) }

func (s *Server) cadvisor(ctx context.Context) (prometheus.Gatherer, error) {
	proc, err := procfs.NewDefaultFS()
	if err != nil {
		return nil, err
	}
	links, err := proc.NetDev()
	if err != nil {
		return nil, err
	}
	out := &sink{}
	return gather(out, s.containerSources(ctx, links, out)...), nil
}

// containerSources returns the sources of the metrics that have cAdvisor's names.
func (s *Server) containerSources(ctx context.Context, links procfs.NetDev, out *sink) []source {
	usage := &containers{pods: podSpecs(decodeAll(s.cfg.Pods(), out))}
	usage.samples, usage.err = s.cfg.Samples(ctx)
	return []source{usage, &podLinks{pods: usage.pods, links: links, link: s.cfg.PodLink}}
}

// Cluster returns a handler for cluster-wide metrics.
func (s *Server) Cluster() http.Handler { return s.handler(s.cluster) }

func (s *Server) cluster(context.Context) (prometheus.Gatherer, error) {
	return gather(&sink{}, &objects{store: s.cfg.Consensus.Store}, backupSchedules{s.cfg.Consensus.Store()}, projects{s.cfg.Consensus.Store()}, certificates{s.cfg.Consensus.Store(), s.cfg.Sealer}, mirrors{s.cfg.Mirrors}, &control{cfg: s.cfg}), nil
}

// gather collects the sources into a sink and returns a registry for one scrape.
func gather(out *sink, sources ...source) *prometheus.Registry {
	for _, src := range sources {
		src.collect(out)
	}
	registry := prometheus.NewRegistry()
	registry.MustRegister(out) // cannot fail: a sink has no descriptors
	return registry
}

// An errorLog passes promhttp's errors to slog.
type errorLog struct{ log *slog.Logger }

// Println implements promhttp.Logger.
func (l errorLog) Println(v ...any) {
	l.log.Warn("scrape is incomplete", "err", strings.TrimSpace(fmt.Sprintln(v...)))
}

// handler serves the gatherer that newGatherer returns for each scrape. Invalid samples and failed
// sources are logged and omitted.
func (s *Server) handler(newGatherer func(context.Context) (prometheus.Gatherer, error)) http.Handler {
	opts := promhttp.HandlerOpts{ErrorHandling: promhttp.ContinueOnError, ErrorLog: errorLog{s.log}}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		select {
		case s.slots <- struct{}{}:
			defer func() { <-s.slots }()
		default:
			w.Header().Set("Retry-After", "1")
			http.Error(w, "too many concurrent scrapes", http.StatusServiceUnavailable)
			return
		}
		gatherer, err := newGatherer(r.Context())
		if err != nil {
			s.log.Warn("scrape failed", "err", err)
			http.Error(w, "cannot collect metrics; see the agent's log for the cause", http.StatusInternalServerError)
			return
		}
		promhttp.HandlerFor(gatherer, opts).ServeHTTP(w, r)
	})
}

// A targetGroup is an entry in a Prometheus HTTP service discovery response.
type targetGroup struct {
	Targets []string          `json:"targets"`
	Labels  map[string]string `json:"labels"`
}

// Targets returns a handler for Prometheus service discovery. It lists every node for node metrics,
// and one node for cluster metrics.
func (s *Server) Targets() http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		groups, err := s.targets()
		if err != nil {
			s.log.Warn("cannot list nodes", "err", err)
			http.Error(w, "cannot list nodes", http.StatusInternalServerError)
			return
		}
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(groups) // the client may have disconnected
	})
}
