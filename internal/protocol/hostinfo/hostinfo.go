// Package hostinfo defines the JSON that "skein cluster up" exchanges with "skeind inspect" and
// "skeind probe". The two programs may be of different versions, so fields may only be added.
package hostinfo

import (
	"net/netip"
	"time"
)

// A Report describes a host as an agent with the host's settings would find it.
type Report struct {
	// The settings. Name and Advertise are zero if they are not set.
	Name        string         `json:"name"`
	Advertise   netip.AddrPort `json:"advertise"`
	Listen      netip.AddrPort `json:"listen"`
	Join        []string       `json:"join"`
	Init        bool           `json:"init"`
	EncryptPods bool           `json:"encryptPods"`
	PodNetwork  string         `json:"podNetwork"`
	DataDir     string         `json:"dataDir"`
	Socket      string         `json:"socket"`
	Firewall    *Firewall      `json:"firewall"` // nil up to release 0.7.0

	// Ranges are those of the host's cluster or, if it has none, of a cluster that it would create.
	Ranges    Ranges       `json:"ranges"`
	Member    *Member      `json:"member"` // nil if the host is not a node
	Addresses []netip.Addr `json:"addresses"`
	FreeBytes int64        `json:"freeBytes"` // on the data directory's file system

	Problems []Finding `json:"problems"` // these keep the agent from starting
	Warnings []Finding `json:"warnings"`
	// BusyPorts are those ports of the router on which another program listens. It is empty for a node.
	BusyPorts []uint16 `json:"busyPorts"`
	// These apply only if the host gets that tunnel. They are empty for a node.
	WireGuardProblems []Finding `json:"wireGuardProblems"`
	VXLANWarnings     []Finding `json:"vxlanWarnings"`

	// MirrorProblem says what the host lacks for mirrored volumes, and how to fix that. It is empty if
	// the host lacks nothing, and in release 0.4.0.
	MirrorProblem string `json:"mirrorProblem"`
}

// Firewall holds the settings --manage-firewall and --local-api.
type Firewall struct {
	Managed  bool `json:"managed"`
	LocalAPI bool `json:"localAPI"`
}

// Ranges are a cluster's address ranges.
type Ranges struct {
	Pods     netip.Prefix `json:"pods"`
	Services netip.Prefix `json:"services"`
}

// A Member is a host's identity in a cluster.
type Member struct {
	Name    string `json:"name"`
	Key     string `json:"key"` // as in the Node's annotation skein.dev/key
	CA      []byte `json:"ca"`  // the cluster's certificate, in DER
	Removed bool   `json:"removed"`
}

// A Finding is a requirement that the host does not meet.
type Finding struct {
	Problem string `json:"problem"`
	Fix     string `json:"fix"`
}

// A Probe is one host's part in a test of which addresses reach each other. All hosts run their
// parts at the same time, and each prints a list of Arrivals.
type Probe struct {
	ID       string        `json:"id"`   // distinguishes the packets of this test
	Self     int           `json:"self"` // the number of this host
	Port     uint16        `json:"port"` // the TCP port at which to record connection attempts
	Targets  []Target      `json:"targets"`
	Duration time.Duration `json:"duration"`
}

// A Target is an address at which another host may be reachable.
type Target struct {
	Host    int            `json:"host"`
	Address netip.AddrPort `json:"address"`
	TCP     bool           `json:"tcp"` // also try to connect
}

// An Arrival is a packet that reached a host, whether or not the host's firewall accepted it.
type Arrival struct {
	Source netip.Addr `json:"source"`
	// TCP marks a connection attempt. It has no payload, so the remaining fields are zero.
	TCP  bool           `json:"tcp"`
	From int            `json:"from"`
	To   netip.AddrPort `json:"to"` // the address that the sender used, before any NAT
}
