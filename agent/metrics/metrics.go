// Package metrics owns what Prometheus reads from an agent: the names, labels and help
// of every metric, and how each is worked out when it is asked for. Where a metric of
// cAdvisor, the node exporter or kube-state-metrics has the same meaning it has their name.
// Nothing is kept between scrapes, and no Secret is read. The API authorizes requests.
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

	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Where the metrics are.
const (
	PathNode    = "/metrics"         // of this node and its Pods
	PathCluster = "/metrics/cluster" // of the cluster, as the leader knows it
	PathTargets = "/metrics/targets" // whom to ask, for Prometheus' HTTP service discovery
)

// Consensus is this node's part in Raft.
type Consensus interface {
	Store() *state.Store
	IsLeader() bool
	Leader() string
	Term() uint64
	Contact() time.Time
	Members() ([]consensus.Member, uint64, error)
	Progress(name string) (consensus.Progress, bool)
}

// A Peer is another node, as gossip knows it.
type Peer struct {
	Name      string
	State     string        // alive, suspect, agent-gone, dead or left
	RoundTrip time.Duration // of the last probe that it answered; 0: none yet
}

// A Controller is what the leader has a queue for.
type Controller struct {
	Name       string
	Ready      int // keys to be reconciled now
	Waiting    int // keys to be reconciled later
	Reconciled uint64
	Failed     uint64        // of those
	Busy       time.Duration // all of them together
}

// Config is what a Server needs.
type Config struct {
	Name      string // of this node
	Version   string
	Consensus Consensus
	Peers     func() []Peer
	// Controllers are those of this node while it leads.
	Controllers func() []Controller
	// Pods are those of this node, and Samples what their containers have used.
	Pods    func() []*state.Row
	Samples func(context.Context) ([]*skeinv1.ContainerSample, error)
	// Traffic is what has come to Services through this node.
	Traffic func(context.Context) ([]*skeinv1.ServiceTraffic, error)
	// SelfTest returns the state of the network self-test. It may be nil.
	SelfTest func() SelfTest
	// Volumes returns the volumes of this node and their last measured usage; nil: there are none.
	Volumes func() (*storage.VolumeAssignment, *skeinv1.VolumeUsageResponse, error)
	// PodLink names this machine's end of the link to a Pod, by its uid. All such names begin
	// with PodLinks.
	PodLink  func(uid string) string
	PodLinks string
	DataDir  string
	Logger   *slog.Logger
}

// A Server answers scrapes.
type Server struct {
	cfg   Config
	log   *slog.Logger
	mount *procfs.MountInfo // that the data directory is on
	slots chan struct{}     // one for each scrape at once

	process *prometheus.Registry // what Go and the operating system count of the agent
}

// maxScrapes bounds how many are worked out at once.
const maxScrapes = 4

// New returns a Server.
func New(cfg Config) *Server {
	process := prometheus.NewRegistry()
	process.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	return &Server{
		cfg: cfg, log: cfg.Logger.With("component", "metrics"), mount: mountOf(cfg.DataDir), slots: make(chan struct{}, maxScrapes), process: process,
	}
}

// A source is a part of what is told.
type source interface{ collect(to *sink) }

// Node tells of this node, its Pods and its agent.
func (s *Server) Node() http.Handler { return s.handler(s.node) }

func (s *Server) node(ctx context.Context) (prometheus.Gatherer, error) {
	proc, err := procfs.NewDefaultFS()
	if err != nil {
		return nil, err
	}
	links, err := proc.NetDev()
	if err != nil {
		return nil, err
	}
	to := &sink{}
	pods := podSpecs(decodeAll(s.cfg.Pods(), to))
	counted, used := &traffic{}, &containers{pods: pods}
	counted.services, counted.err = s.cfg.Traffic(ctx)
	used.samples, used.err = s.cfg.Samples(ctx)
	if s.cfg.SelfTest != nil {
		s.cfg.SelfTest().collect(to)
	}
	own := gather(to, used, counted,
		&podLinks{pods: pods, links: links, link: s.cfg.PodLink},
		&machine{proc: proc, dataDir: s.cfg.DataDir, mount: s.mount, links: links, podLink: s.cfg.PodLinks},
		&self{s.cfg},
		&volumeStats{s.cfg.Volumes},
	)
	return prometheus.Gatherers{s.process, own}, nil
}

// Cluster tells of the cluster.
func (s *Server) Cluster() http.Handler { return s.handler(s.cluster) }

func (s *Server) cluster(context.Context) (prometheus.Gatherer, error) {
	return gather(&sink{}, &objects{store: s.cfg.Consensus.Store}, backupSchedules{s.cfg.Consensus.Store()}, &control{cfg: s.cfg}), nil
}

// gather collects the sources into a sink and returns a registry for one scrape.
func gather(to *sink, sources ...source) *prometheus.Registry {
	for _, one := range sources {
		one.collect(to)
	}
	registry := prometheus.NewRegistry()
	registry.MustRegister(to) // cannot fail: a sink has no descriptors
	return registry
}

// An errorLog passes promhttp's errors to slog.
type errorLog struct{ log *slog.Logger }

// Println implements promhttp.Logger.
func (l errorLog) Println(v ...any) {
	l.log.Warn("scrape is incomplete", "err", strings.TrimSpace(fmt.Sprintln(v...)))
}

// handler serves the gatherer that of returns for each scrape. Invalid samples and failed
// sources are logged and omitted.
func (s *Server) handler(of func(context.Context) (prometheus.Gatherer, error)) http.Handler {
	opts := promhttp.HandlerOpts{ErrorHandling: promhttp.ContinueOnError, ErrorLog: errorLog{s.log}}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		select {
		case s.slots <- struct{}{}:
			defer func() { <-s.slots }()
		default:
			http.Error(w, "this node answers enough scrapes already", http.StatusServiceUnavailable)
			return
		}
		all, err := of(r.Context())
		if err != nil {
			s.log.Warn("a scrape failed", "err", err)
			http.Error(w, "the metrics cannot be read; the log of the agent has the cause", http.StatusInternalServerError)
			return
		}
		promhttp.HandlerFor(all, opts).ServeHTTP(w, r)
	})
}

// A targetGroup is what Prometheus' HTTP service discovery reads.
type targetGroup struct {
	Targets []string          `json:"targets"`
	Labels  map[string]string `json:"labels"`
}

// Targets tells Prometheus whom to ask: every node for itself, and one of them for the cluster.
func (s *Server) Targets() http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		groups, err := s.targets()
		if err != nil {
			s.log.Warn("cannot list the nodes", "err", err)
			http.Error(w, "the nodes cannot be listed", http.StatusInternalServerError)
			return
		}
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(groups) // the client may be gone
	})
}
