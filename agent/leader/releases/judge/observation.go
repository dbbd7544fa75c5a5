package judge

import (
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/object/release"
)

// A Service is the state of one service.
type Service struct {
	Name     string
	Upstream []string // the services on which it depends, directly or not
	Begun    bool     // its dependencies have let it start
	IsJob    bool     // it is up once it has finished
	RanOnce  bool     // it had exited in the earlier version
	Running  bool
	// Waiting is why it is not up. It is empty once its Pods are ready and its ports are open.
	Waiting string
	Checked bool // it has a health check or a port, so being up proves that it has started
	Blocked bool // a Pod cannot start
	Broken  bool // it will not recover

	Unhealthy     bool // its health check has used up its retries
	Listening     bool // its earlier ports, if any, are open
	ProbeInterval time.Duration

	Stopped  []string // the Pods that have failed, and that their restart policy does not restart
	Crashed  bool     // a container has exited, and does not run again yet
	Exits    int
	LastExit string
	Lifetime time.Duration // of the container that has exited last
	Uptime   time.Duration // of its successor
}

// Up reports whether the service passes its own checks.
func (s Service) Up() bool { return s.Begun && s.Waiting == "" }

// AllUp reports whether all services pass their own checks.
func AllUp(services []Service) bool {
	return !slices.ContainsFunc(services, func(s Service) bool { return !s.Up() })
}

// An Observation is the state of a project at one moment.
type Observation struct {
	Elapsed  time.Duration // since the version began to start
	Services []Service
	Ports    map[string][]int32 // see release.Inspection
	Pages    []release.Page     // needed only if all services are up
	// Incomplete is why the observation cannot show that the version works.
	Incomplete string

	// Samples are taken after Pages, so no request of the observer runs between them.
	Samples []Sample
	// Activity is that of the last sample. It is partial if a node has not responded.
	Activity release.ProjectActivity
}

// A Sample is one reading of the services' counters.
type Sample struct {
	At       time.Duration // like Observation.Elapsed
	Services map[string]release.ServiceActivity
}

func (o Observation) service(name string) Service {
	for _, s := range o.Services {
		if s.Name == name {
			return s
		}
	}
	return Service{Name: name}
}

// withServers returns a service, followed by those for which it may be waiting. Files often omit
// depends_on, so those include all that have clients.
func (o Observation) withServers(name string) []Service {
	s := o.service(name)
	found := []Service{s}
	for _, other := range o.Services {
		hasClients := len(o.Activity.Services[other.Name].Served) > 0
		isServer := hasClients || slices.Contains(s.Upstream, other.Name)
		if isServer && s.mayNeed(other) {
			found = append(found, other)
		}
	}
	return found
}

func (s Service) mayNeed(other Service) bool {
	return other.Name != s.Name && !slices.Contains(other.Upstream, s.Name)
}
