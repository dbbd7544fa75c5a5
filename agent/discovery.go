package agent

import (
	"github.com/skein-dev/skein/agent/node/dockersocket"
	"github.com/skein-dev/skein/runtime/runc"
)

var _ dockersocket.Driver = (*runc.Driver)(nil)

func (a *Agent) newDiscovery() *dockersocket.Server {
	driver, _ := a.driver.(dockersocket.Driver) // a simulated host has no sockets
	return dockersocket.New(dockersocket.Config{Node: a.cfg.Name, Address: a.cfg.Advertise.Addr(), Driver: driver, Replica: a.replica, Logger: a.log})
}
