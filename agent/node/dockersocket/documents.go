package dockersocket

import (
	"cmp"
	"net/netip"
	"runtime"
	"strconv"
	"time"

	"github.com/skein-dev/skein/agent/object/listing"
	"github.com/skein-dev/skein/internal/project/discovery"
)

// The documents have the fields that describe a route, with Docker's names and types. Every field that
// could hold a secret, such as Env or Cmd, is empty or absent.

// The socket answers in this version of the Engine API, whichever version a client requests.
const (
	apiVersion    = "1.45"
	minAPIVersion = "1.24"
	engineVersion = "26.1.0-skein" // programs compare it with the release that has introduced apiVersion
)

type document = map[string]any

func versionDocument() document {
	return document{
		"Platform": document{"Name": "skein discovery socket"}, "Version": engineVersion,
		"ApiVersion": apiVersion, "MinAPIVersion": minAPIVersion, "Os": "linux", "Arch": runtime.GOARCH,
	}
}

func (v *view) info(node string, m machine) document {
	running := 0
	for _, e := range v.entries {
		if e.running {
			running++
		}
	}
	return document{
		"ID": hashID("node", node), "Name": node, "ServerVersion": engineVersion, "OSType": "linux", "OperatingSystem": m.system,
		"KernelVersion": m.kernel, "NCPU": m.cpus, "MemTotal": m.memory,
		"Containers": len(v.entries), "ContainersRunning": running, "ContainersPaused": 0, "ContainersStopped": len(v.entries) - running,
		"Swarm": document{"NodeID": "", "LocalNodeState": "inactive", "ControlAvailable": false},
	}
}

// summary returns an item of /containers/json.
func (e *entry) summary() document {
	ports := []document{}
	for _, p := range e.openPorts() {
		port := document{"PrivatePort": p.Number, "Type": p.Protocol}
		if p.HostPort != 0 {
			port["IP"] = hostIP(p)
			port["PublicPort"] = p.HostPort
		}
		ports = append(ports, port)
	}

	return document{
		"Id": e.id, "Names": []string{"/" + e.name()}, "Image": e.Image, "ImageID": "", "Command": "", "Created": e.created,
		"State": e.state(), "Status": e.status(), "Labels": e.labels(), "Ports": ports, "Mounts": []any{},
		"HostConfig": document{"NetworkMode": e.mode}, "NetworkSettings": document{"Networks": e.endpoints()},
	}
}

func (e *entry) status() string {
	switch {
	case !e.running:
		return "Exited"
	case e.health == "":
		return "Up"
	case e.health == listing.Starting:
		return "Up (health: starting)"
	}
	return "Up (" + string(e.health) + ")"
}

// details returns the answer to /containers/ID/json.
func (e *entry) details() document {
	created := time.Unix(e.created, 0).UTC().Format(time.RFC3339)
	state := document{"Status": e.state(), "Running": e.running, "Paused": false, "Restarting": false, "Dead": false, "StartedAt": created}
	if e.health != "" {
		state["Health"] = document{"Status": e.health, "Log": []any{}}
	}

	exposed := document{}
	for _, p := range e.Ports {
		exposed[portKey(p)] = document{}
	}
	bindings := map[string][]document{}
	for _, p := range e.openPorts() {
		list := bindings[portKey(p)]
		if p.HostPort != 0 {
			list = append(list, document{"HostIp": hostIP(p), "HostPort": strconv.Itoa(int(p.HostPort))})
		}
		bindings[portKey(p)] = list
	}

	return document{
		"Id": e.id, "Name": "/" + e.name(), "Created": created, "Platform": "linux", "State": state, "Mounts": []any{},
		"Config":          document{"Image": e.Image, "Labels": e.labels(), "ExposedPorts": exposed, "Env": []string{}},
		"HostConfig":      document{"NetworkMode": e.mode},
		"NetworkSettings": document{"Ports": bindings, "Networks": e.endpoints()},
	}
}

func portKey(p discovery.Port) string { return strconv.Itoa(int(p.Number)) + "/" + p.Protocol }

// hostIP never returns an invalid address, for which a client would reject the whole list.
func hostIP(p discovery.Port) string {
	addr, _ := netip.ParseAddr(p.HostIP) // see above
	return cmp.Or(addr, netip.IPv4Unspecified()).String()
}

// endpoints has the same address on every network. Network policies decide who can reach it.
func (e *entry) endpoints() document {
	endpoints := document{}
	for _, network := range e.Networks {
		endpoints[network.Name] = document{
			"NetworkID": networkID(network.Name), "IPAddress": e.address, "GlobalIPv6Address": "",
			"Aliases": append([]string{e.name(), e.Service}, network.Aliases...),
		}
	}
	return endpoints
}

// networkSummary returns an item of /networks.
func networkSummary(name string) document {
	return document{
		"Name": name, "Id": networkID(name), "Scope": "local", "Driver": networkDriver(name), "Ingress": false,
		"IPAM": document{"Driver": "default", "Config": []any{}}, "Containers": document{}, "Options": document{}, "Labels": document{},
	}
}

func networkDriver(name string) string {
	switch name {
	case discovery.ModeHost:
		return "host"
	case discovery.ModeNone:
		return "null"
	}
	return "bridge"
}

// networkDetails returns the answer to /networks/ID.
func (v *view) networkDetails(name string) document {
	members := document{}
	for _, e := range v.entries {
		if e.address != "" && e.isOn(name) {
			members[e.id] = document{"Name": e.name(), "IPv4Address": e.address + "/32"}
		}
	}

	details := networkSummary(name)
	details["Containers"] = members
	return details
}
