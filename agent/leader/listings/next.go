package listings

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object/listing"
	"github.com/skein-dev/skein/internal/project/discovery"
)

// The limits of one Listing. Every node stores it, and a socket lists each replica of each container.
const (
	maxBytes      = 1 << 20
	maxContainers = 1000
)

// A project is the observed state of a Compose project. Its maps are keyed by service.
type project struct {
	onTrial   bool
	releasing bool // a release or an undo runs
	workloads map[string]*workload
	addresses map[string]string
}

type workload struct {
	about    controller.Subject
	created  int64
	replicas int32
	record   string            // discovery.AnnotationContainers
	metadata map[string]string // its labels and annotations, and those of its template

	asleep    bool
	ready     bool   // some Pod is ready
	proven    bool   // some Pod of the present template is ready
	unhealthy bool   // all Pods fail their health check
	node      string // the address of a node on whose network a Pod runs
}

// An omission is a service that a proxy would see in Docker, but that is not listed.
type omission struct {
	about controller.Subject
	why   string
}

// next returns the services of a Listing that had the given ones.
func (p *project) next(previous []listing.Service) (services []listing.Service, omitted []omission) {
	known := map[string]*listing.Service{}
	for i := range previous {
		known[previous[i].Name] = &previous[i]
	}
	names := slices.Concat(slices.Collect(maps.Keys(known)), slices.Collect(maps.Keys(p.workloads)))
	slices.Sort(names)

	var size, containers int
	for _, name := range slices.Compact(names) {
		s, err := p.service(name, known[name])
		if s != nil {
			ownSize := len(discovery.FormatContainers(s.Containers))
			ownContainers := len(s.Containers) * int(max(s.Replicas, 1))
			if size+ownSize <= maxBytes && containers+ownContainers <= maxContainers {
				size += ownSize
				containers += ownContainers
				services = append(services, *s)
				continue
			}
			err = fmt.Errorf("a project can list %d containers and %d MiB of labels", maxContainers, maxBytes>>20)
		}

		if w := p.workloads[name]; err != nil && w != nil {
			omitted = append(omitted, omission{w.about, err.Error()})
		}
	}
	return services, omitted
}

// service returns nil for a service that is not listed. known may be nil.
func (p *project) service(name string, known *listing.Service) (*listing.Service, error) {
	w := p.workloads[name]
	s := listing.Service{Name: name}
	if known != nil {
		s = *known
	}

	// A trial may still undo its labels, and a release may delete a workload in order to create it again.
	recreating := w == nil && p.releasing
	switch {
	case p.onTrial, recreating:
	case w == nil:
		return nil, nil
	default:
		if err := p.update(&s, w); err != nil {
			return nil, err
		}
	}
	if len(s.Containers) == 0 {
		return nil, nil
	}

	switch s.Containers[0].NetworkMode {
	case discovery.ModeNone:
		s.Address = ""
	case discovery.ModeHost:
		if w != nil {
			s.Address = cmp.Or(w.node, s.Address)
		}
	default:
		s.Address = cmp.Or(p.addresses[name], s.Address)
		if s.Address == "" {
			return nil, nil
		}
	}
	return &s, nil
}

// update replaces the labels only when the version that they were written for can answer. Until then the
// earlier version serves, or will serve again after a rollback.
func (p *project) update(s *listing.Service, w *workload) error {
	wasRunning := s.Replicas > 0
	if !wasRunning || w.proven || w.asleep || w.replicas == 0 {
		containers, err := w.containers(s.Containers)
		if err != nil {
			return err
		}
		s.Containers = containers
	}

	s.Created = cmp.Or(s.Created, w.created)
	s.Replicas = w.replicas
	switch {
	case w.replicas == 0:
		s.Health = listing.Starting
	case w.ready, w.asleep:
		s.Health = listing.Healthy
	case w.unhealthy && !p.releasing:
		s.Health = listing.Unhealthy
	case !wasRunning:
		s.Health = listing.Starting
	}
	return nil
}

var errNoRecord = errors.New("it has labels for a proxy, but was applied by an older CLI; apply the project again")

// containers returns those of the workload's record. An older CLI writes none, and drops the labels that
// Kubernetes does not allow. A site without one of them could lack its login, so nothing is derived from
// the others: they only confirm the known containers.
func (w *workload) containers(known []discovery.Container) ([]discovery.Container, error) {
	if w.record != "" {
		return discovery.ParseContainers(w.record)
	}

	present := proxyLabels(w.metadata)
	listed := map[string]string{}
	for _, c := range known {
		maps.Copy(listed, proxyLabels(c.Labels))
	}
	switch {
	case maps.Equal(present, listed):
		return known, nil
	case len(present) == 0:
		return nil, nil
	}
	return nil, errNoRecord
}

// proxyLabels returns the labels for Traefik and Caddy that a workload's metadata can hold.
func proxyLabels(all map[string]string) map[string]string {
	labels := map[string]string{}
	for key, value := range all {
		forProxy := strings.HasPrefix(key, "traefik.") || strings.HasPrefix(key, "caddy")
		if forProxy && len(validation.IsQualifiedName(key)) == 0 {
			labels[key] = value
		}
	}
	return labels
}
