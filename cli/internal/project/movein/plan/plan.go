// Package plan decides how the Compose projects of a Docker engine move to skein. It has no side effects.
package plan

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/volumeswap"
	"github.com/skein-dev/skein/internal/docker/dockerengine"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
	"github.com/skein-dev/skein/internal/project/composenet"
	"github.com/skein-dev/skein/internal/project/inplace"
)

// Input is the state of Docker, of the files and of the cluster.
type Input struct {
	Node       string
	Candidates []*Candidate // the selected projects
	Sources    []*Source    // all projects
	Records    []*dockerproject.Project
	Containers []dockerengine.Container
	Images     map[string]dockerengine.Image   // by ID
	Volumes    map[string]DockerVolume         // by name; at least those of the candidates that exist
	Networks   map[string]dockerengine.Network // by name

	VolumeRoot   string            // the directory of Docker's volumes
	DefaultRules map[string]string // of the containers of Traefik, by ID

	Engine Engine

	HostPaths map[string]HostPath // at least the directories and bind mounts of the candidates, and Writable
	Writable  []string            // the paths to which the candidates and the node's projects in place can write

	Disk volumeswap.Disk // of skein's volumes; its Size is 0 if it is unknown
	// MirrorsByDefault means that a new claim would get a mirror on another node.
	MirrorsByDefault bool

	TakenPorts  []TakenPort
	HostSockets map[string][]HostSocket // by container ID
	Firewall    Firewall
	Proxies     []string // the namespaces that already have the discovery socket
}

// A Candidate is a selected project with its files.
type Candidate struct {
	*Source
	Description *compose.Description // nil if the files cannot be loaded
	Manifest    *compose.Manifest    // nil if they cannot be converted
	Existing    []string             // the workloads and claims that the namespace has, as KIND/NAME
	Problems    []Problem
	Notes       []string

	StoredNetwork compose.StoredNetwork
	HostGateway   netip.Addr // according to the containers' hosts files; may be invalid
}

// A DockerVolume is a volume and its usage.
type DockerVolume struct {
	dockerengine.Volume
	Bytes  int64 // on the disk
	Length int64 // of its files, including their holes
	Empty  bool
	Disk   volumeswap.Disk // to which a fallback writes

	// Own and Shared are its destinations if one project writes to it, and if several do.
	Own, Shared Destination
}

// A Destination is a place for a volume in skein.
type Destination struct {
	Path      string // known only for a shared volume
	Exists    bool
	Renamable bool
	Disk      volumeswap.Disk
}

// A TakenPort is a port that the cluster cannot publish for a project.
type TakenPort struct {
	Number    int
	Protocol  string // in lower case
	Namespace string // of the owner, if that is a Service
	Owner     string
}

// A Problem keeps a project from moving.
type Problem struct{ Text, Hint string }

// A Plan is the result of New.
type Plan struct {
	Node    string
	Groups  []*Group
	Blocked []*Project // they stay in Docker
	Grants  []Grant
	Broken  []string // the connections and routes that the move breaks
	Staying []string // the other containers that run
}

// A Group is a set of projects that move and fall back together.
type Group struct {
	Projects []*Project
	// Phase is that of an interrupted move, or "".
	Phase dockerproject.Phase
}

// A Project is the plan for one candidate.
type Project struct {
	*Candidate
	Mounts  []Mount
	Imports []Import
	// SharedVolumes is nil if an interrupted move has stored them.
	SharedVolumes []inplace.SharedVolume

	Scale map[string]int // the services whose replicas differ from the file
	Ports []string
	Hosts []string // see dockerproject.Spec

	Restricted []composenet.Port // see composenet.Origin
	Relayed    bool

	Network        *compose.MovedNetwork
	DockerNetworks []composenet.Docker // the records to store
}

// A Mount describes what happens to a mount.
type Mount struct{ Service, Source, Outcome string }

// An Import is a volume of Docker that skein takes.
type Import struct {
	dockerproject.Volume
	Bytes  int64
	Length int64 // see DockerVolume
	// Size, if positive, is the size that the claim needs instead of its default.
	Size int64
	// External is set if the file expects the claim to exist.
	External bool
	// ReplicaOf names the claim of the first replica, if this one belongs to the replica with that index.
	ReplicaOf string
	Replica   int
}

// Work returns the bytes that the copy reads.
func (v Import) Work() int64 { return max(v.Bytes, v.Length) }

// A Grant lets the discovery socket of a namespace list others.
type Grant struct {
	Proxy  string
	Listed []string
}

// New returns the plan for the candidates.
func New(in *Input) *Plan {
	var projects []*Project
	for _, c := range in.Candidates {
		projects = append(projects, planProject(in, c))
	}
	checkRoom(in, projects)
	checkFallbackRoom(in, projects)
	holdBackClients(in, projects)
	for holdBackWriters(in, projects) {
		holdBackClients(in, projects)
	}

	p := &Plan{Node: in.Node}
	var moving []*Project
	for _, project := range projects {
		if len(project.Problems) == 0 || project.Interrupted(in.Node) {
			moving = append(moving, project)
		} else {
			p.Blocked = append(p.Blocked, project)
		}
	}

	p.Groups = group(in.Node, moving)
	p.Grants = grants(in, moving)
	p.describeRest(in, moving)
	for _, g := range p.Groups {
		for _, project := range g.Projects {
			project.planHosts(in, g)
			project.planNetwork(in, g)
		}
	}
	return p
}

func planProject(in *Input, candidate *Candidate) *Project {
	own := *candidate
	own.Problems = slices.Clone(own.Problems)
	own.Notes = slices.Clone(own.Notes)
	p := &Project{Candidate: &own, Scale: map[string]int{}}

	p.checkName(in)
	if p.Namespace != p.Name {
		p.note("its name in skein is %s", p.Namespace)
	}
	if p.Description == nil {
		return p
	}
	p.checkContainers(in)
	p.checkMissingPaths(in)
	p.checkNetworks(in)
	if p.Manifest == nil {
		return p
	}

	if len(p.Problems) == 0 { // otherwise the ports may differ for a reason that is already listed
		p.checkBindings(in)
	}
	p.checkLinks(in)
	p.planServices()
	p.planPorts(in)
	p.checkFirewall(in)
	p.planMounts(in)
	return p
}

func (p *Project) refuse(hint, format string, args ...any) {
	problem := Problem{Text: fmt.Sprintf(format, args...), Hint: hint}
	if !slices.Contains(p.Problems, problem) {
		p.Problems = append(p.Problems, problem)
	}
}

func (p *Project) note(format string, args ...any) {
	if text := fmt.Sprintf(format, args...); !slices.Contains(p.Notes, text) {
		p.Notes = append(p.Notes, text)
	}
}

// checkName refuses a project whose namespace belongs to something else.
func (p *Project) checkName(in *Input) {
	const rename = `start the project under another name, with "docker compose -p NAME"; its volumes then need "name:" to keep their data`
	for _, other := range in.Sources {
		if other.Namespace == p.Namespace && other.Name != p.Name && other.Runs() && !p.Interrupted(in.Node) {
			p.refuse(rename, "Docker's project %s would also get the namespace %s", other.Name, p.Namespace)
		}
	}

	if p.Namespace == "default" {
		p.refuse(rename, "it would get the namespace default, on which commands outside a project act")
	}

	switch r := p.Record; {
	case r == nil && len(p.Existing) > 0:
		p.refuse(`if that was only a test, delete it and its data with "skein down --volumes -p `+p.Namespace+`"`,
			"the namespace %s is in use in skein: it has %s", p.Namespace, abbreviate(p.Existing))
	case r == nil, r.Phase == dockerproject.Returned:
	case !p.recordedOn(in.Node):
		p.refuse(rename, "the namespace %s belongs to the project %s from Docker on %s", p.Namespace, r.Name, r.Node)
	case !r.Phase.Inward():
		p.refuse(`finish that with "skein down --to-docker -p `+p.Namespace+`"`, "it is moving from skein to Docker")
	}
}

// abbreviate lists a few of the items.
func abbreviate(items []string) string {
	const limit = 3
	if len(items) <= limit+1 {
		return strings.Join(items, ", ")
	}
	return fmt.Sprintf("%s and %d more", strings.Join(items[:limit], ", "), len(items)-limit)
}

// Names returns the names of the projects as a phrase.
func (g *Group) Names() string {
	var names []string
	for _, p := range g.Projects {
		names = append(names, p.Name)
	}
	return phrase(names)
}

// Namespaces returns the namespaces of the projects.
func (g *Group) Namespaces() (namespaces []string) {
	for _, p := range g.Projects {
		namespaces = append(namespaces, p.Namespace)
	}
	return namespaces
}

// Obstacle returns the first problem of an interrupted move, or "".
func (g *Group) Obstacle() string {
	for _, p := range g.Projects {
		if len(p.Problems) > 0 {
			return p.Name + ": " + p.Problems[0].Text
		}
	}
	return ""
}

// FallsBack reports whether an earlier command has begun to give the projects back to Docker.
func (g *Group) FallsBack() bool {
	return g.Phase == dockerproject.FallbackStopping || g.Phase == dockerproject.FallbackStarting
}

// phrase joins words with commas and "and".
func phrase(words []string) string {
	last := len(words) - 1
	if last < 1 {
		return strings.Join(words, "")
	}
	return strings.Join(words[:last], ", ") + " and " + words[last]
}
