package ports

import (
	"bytes"
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/network/routernet"
	"github.com/skein-dev/skein/internal/storage/atomicfile"
	"github.com/skein-dev/skein/runtime/network"
)

// A port stays reserved for a while after its owner was last seen, because a restart is
// indistinguishable from an exit. A program that finds its port taken usually fails permanently.
const (
	programGrace = 20 * time.Second
	// bootGrace applies after the agent starts, because the host's other services may start much
	// later.
	bootGrace = 2 * time.Minute
	// podGrace covers the gap between a Pod that declares the port and its replacement. It can be
	// short, because the router releases the port to the replacement anyway.
	podGrace = 5 * time.Second
)

// owners tracks the Services, Pods and programs that use the router's ports on this node.
type owners struct {
	cfg     Config
	byPort  map[uint16]*owner
	written []byte // the contents of cfg.File
}

type owner struct {
	routernet.Conflict
	bound bool // the owner is known only from its socket, not from the store
	grace time.Duration
	// missing is when the owner was first found absent. It is zero while the owner is present.
	missing time.Time
}

func newOwners(cfg Config) *owners { return &owners{cfg: cfg, byPort: map[uint16]*owner{}} }

// load reads the owners that a previous agent saw.
func (o *owners) load(now time.Time) {
	data, err := os.ReadFile(o.cfg.File)
	if errors.Is(err, fs.ErrNotExist) {
		return
	}
	var list []routernet.Conflict
	if err == nil {
		o.written = data
		err = json.Unmarshal(data, &list)
	}
	if err != nil {
		o.cfg.Logger.Warn("failed to read the router's port owners", "err", err)
		return
	}
	for _, c := range list {
		o.byPort[c.Port] = &owner{Conflict: c, bound: true, grace: bootGrace, missing: now}
	}
}

// forget discards all owners and their reservations.
func (o *owners) forget() {
	clear(o.byPort)
	if err := os.Remove(o.cfg.File); err != nil && !errors.Is(err, fs.ErrNotExist) {
		o.cfg.Logger.Warn("failed to delete the router's port owners", "err", err)
	}
	o.written = nil
}

// update returns the ports that are in use or reserved.
func (o *owners) update(now time.Time, cluster *clusterState) []routernet.Conflict {
	var sockets []network.Listening
	var err error
	if o.cfg.PortUsers != nil {
		if sockets, err = o.cfg.PortUsers(routernet.Ports[:]...); err != nil {
			o.cfg.Logger.Debug("failed to list listening ports", "err", err)
		}
	}
	var out, bound []routernet.Conflict
	for _, port := range routernet.Ports {
		switch current, last := o.present(port, cluster, sockets), o.byPort[port]; {
		case current != nil:
			o.byPort[port] = current
		case last == nil:
		case last.bound && (err != nil || last.Kind == routernet.Pod && cluster.restarting(last.Owner)):
			last.missing = time.Time{}
		case last.missing.IsZero() && last.grace > 0:
			last.missing = now
		case now.Sub(last.missing) >= last.grace:
			delete(o.byPort, port)
		}
		if w := o.byPort[port]; w != nil {
			if w.bound {
				bound = append(bound, w.Conflict)
			}
			c := w.Conflict
			c.Releasing = !w.missing.IsZero()
			out = append(out, c)
		}
	}
	o.save(bound)
	return out
}

// present returns the current owner of a port, or nil.
func (o *owners) present(port uint16, cluster *clusterState, sockets []network.Listening) *owner {
	if c, ok := cluster.claim(port); ok {
		if c.Kind == routernet.Pod {
			return &owner{Conflict: c, grace: podGrace}
		}
		return &owner{Conflict: c}
	}
	i := slices.IndexFunc(sockets, func(l network.Listening) bool { return l.Port == port && !l.Own })
	if i < 0 {
		return nil
	}
	c := routernet.Conflict{Port: port, Kind: routernet.Program, Owner: sockets[i].Program, Nodes: []string{o.cfg.Node}}
	if pod := cluster.podOf(sockets[i].Cgroup); pod != nil {
		c.Kind = routernet.Pod
		c.Owner = pod.Namespace + "/" + pod.Name
	}
	return &owner{Conflict: c, bound: true, grace: programGrace}
}

// save writes the owners that the store does not record, if they have changed.
func (o *owners) save(list []routernet.Conflict) {
	if len(list) == 0 && o.written == nil {
		return
	}
	data, err := json.Marshal(list)
	if err == nil && !bytes.Equal(data, o.written) {
		o.written = data // set even if the write fails, to avoid logging on every poll
		err = atomicfile.Write(o.cfg.File, data)
	}
	if err != nil {
		o.cfg.Logger.Warn("failed to save the router's port owners", "err", err)
	}
}
