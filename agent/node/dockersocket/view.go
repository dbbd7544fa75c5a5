package dockersocket

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"maps"
	"net/netip"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/skein-dev/skein/agent/object/listing"
	"github.com/skein-dev/skein/internal/project/discovery"
	"github.com/skein-dev/skein/runtime/loadbalancer"
)

var errNoListing = errors.New("the namespace has no socket according to this node")

// A view is what one socket lists at one time. It is not modified once it is published.
type view struct {
	entries []*entry
	logs    bool  // the namespace may read the logs of the entries
	err     error // why there is no list

	since    time.Time
	recent   []event       // that have led to this view
	replaced chan struct{} // closed when there is a newer view
}

// An entry is one replica of a Compose service, which Docker would run as one container.
type entry struct {
	*discovery.Container
	id        string // stays the same for as long as the service exists
	namespace string
	workload  string
	number    int // from 1
	created   int64
	running   bool
	health    listing.Health // empty without a health check
	mode      string         // HostConfig.NetworkMode
	address   string
}

func (s *socket) readView() *view {
	store := s.cfg.Replica.Store()
	own, err := readListing(store, s.sandbox.Namespace)
	if err != nil {
		return &view{err: err}
	}
	if len(own.Visible) == 0 {
		return &view{err: errNoListing}
	}

	v := &view{logs: own.Logs}
	for _, namespace := range own.Visible {
		project, err := readListing(store, namespace) // it is missing only if the namespace was deleted
		if err != nil {
			return &view{err: err}
		}
		for i := range project.Services {
			v.entries = append(v.entries, s.entriesOf(namespace, &project.Services[i])...)
		}
	}
	return v
}

func (s *socket) entriesOf(namespace string, service *listing.Service) (entries []*entry) {
	replicas := min(max(int(service.Replicas), 1), loadbalancer.MaxReplicas)
	for number := 1; number <= replicas; number++ {
		first := len(entries)
		for i := range service.Containers {
			c := &service.Containers[i]
			e := &entry{
				Container: c, id: hashID("container", namespace, service.Name, c.Service, strconv.Itoa(number)),
				namespace: namespace, workload: service.Name, number: number,
				created: service.Created, running: service.Replicas > 0, mode: c.NetworkMode,
			}
			if c.Checked && e.running {
				e.health = service.Health
			}
			entries = append(entries, e)

			switch {
			case c.NetworkMode == discovery.ModeShared:
				e.mode += ":" + entries[first].id
			case c.NetworkMode == discovery.ModeHost:
				s.locateOnHost(e, service.Address)
			case e.running:
				e.address = s.addressOf(service, number)
			}
		}
	}
	return entries
}

// addressOf gives each replica its own address, so that the proxy can balance requests and keep sessions.
// Such an address leads to the other replicas while its own is not ready.
func (s *socket) addressOf(service *listing.Service, number int) string {
	addr, err := netip.ParseAddr(service.Address)
	if err != nil || !addr.Is4() {
		return ""
	}
	if service.Replicas == 1 || s.sandbox.HostNetwork {
		return service.Address
	}
	return loadbalancer.ReplicaAddr(addr, uint8(number)).String()
}

// locateOnHost reports the address of another node. A proxy looks for a container in the mode "host" on
// its own machine.
func (s *socket) locateOnHost(e *entry, node string) {
	if node != "" && node != s.cfg.Address.String() {
		e.mode = "default"
		e.address = node
	}
}

// hashID returns an ID in Docker's format.
func hashID(parts ...string) string {
	sum := sha256.Sum256([]byte(strings.Join(parts, "\x00")))
	return hex.EncodeToString(sum[:])
}

func networkID(name string) string { return hashID("network", name) }

func (v *view) equal(other *view) bool {
	return (v.err == nil) == (other.err == nil) && v.logs == other.logs && reflect.DeepEqual(v.entries, other.entries)
}

// find returns the entry with an ID, a name or a unique prefix of an ID, or nil.
func (v *view) find(ref string) *entry {
	var prefixed []*entry
	for _, e := range v.entries {
		if e.id == ref || e.name() == strings.TrimPrefix(ref, "/") {
			return e
		}
		if strings.HasPrefix(e.id, ref) {
			prefixed = append(prefixed, e)
		}
	}
	if len(prefixed) != 1 {
		return nil
	}
	return prefixed[0]
}

// networks returns the sorted names of the networks that have a listed container.
func (v *view) networks() []string {
	names := map[string]bool{}
	for _, e := range v.entries {
		for _, network := range e.Networks {
			names[network.Name] = true
		}
	}
	return slices.Sorted(maps.Keys(names))
}

func (e *entry) name() string {
	generated := e.Project + "-" + e.Service + "-" + strconv.Itoa(e.number)
	if e.number > 1 {
		return generated
	}
	return cmp.Or(e.Name, generated)
}

func (e *entry) state() string {
	if e.running {
		return "running"
	}
	return "exited"
}

// labels returns the service's labels, with those that Compose adds.
func (e *entry) labels() map[string]string {
	labels := map[string]string{}
	maps.Copy(labels, e.Labels)
	labels["com.docker.compose.project"] = e.Project
	labels["com.docker.compose.service"] = e.Service
	labels["com.docker.compose.container-number"] = strconv.Itoa(e.number)
	labels["com.docker.compose.oneoff"] = "False"
	return labels
}

func (e *entry) isOn(network string) bool {
	return slices.ContainsFunc(e.Networks, func(n discovery.Network) bool { return n.Name == network || networkID(n.Name) == network })
}

// openPorts returns the ports that Docker reports as a container's state, not only as its configuration.
func (e *entry) openPorts() []discovery.Port {
	ownNetwork := !slices.Contains([]string{discovery.ModeHost, discovery.ModeNone, discovery.ModeShared}, e.NetworkMode)
	if !e.running || !ownNetwork {
		return nil
	}
	return e.Ports
}
