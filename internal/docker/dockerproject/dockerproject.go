// Package dockerproject defines the record that links a namespace with a Compose project of a Docker
// engine. The record decides which side may run the project, and is the journal of its moves.
package dockerproject

import (
	"cmp"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"
)

// An Owner is the side that may run a project.
type Owner int

// While a project has no owner, neither side starts its containers.
const (
	OwnerNone Owner = iota
	OwnerDocker
	OwnerSkein
)

// A Phase is a step of a move, or the rest after one.
type Phase string

// The phases of a move into skein, and of its fallback to Docker.
const (
	InPreparing      Phase = "InPreparing"
	InStopping       Phase = "InStopping"
	InImporting      Phase = "InImporting"
	InStarting       Phase = "InStarting"
	Moved            Phase = "Moved"
	FallbackStopping Phase = "FallbackStopping"
	FallbackStarting Phase = "FallbackStarting"
)

// The phases of a move to Docker. OutResuming leads back to Moved. A fallback also ends in Returned.
const (
	OutPreparing Phase = "OutPreparing"
	OutStopping  Phase = "OutStopping"
	OutWriting   Phase = "OutWriting"
	OutStarting  Phase = "OutStarting"
	OutFinishing Phase = "OutFinishing"
	OutResuming  Phase = "OutResuming"
	Returned     Phase = "Returned"
)

var phases = []Phase{
	InPreparing, InStopping, InImporting, InStarting, Moved, FallbackStopping, FallbackStarting,
	OutPreparing, OutStopping, OutWriting, OutStarting, OutFinishing, OutResuming, Returned,
}

// Owner returns the side that may run a project in the phase.
func (p Phase) Owner() Owner {
	switch {
	case slices.Contains([]Phase{InStarting, Moved, OutPreparing}, p):
		return OwnerSkein
	case slices.Contains([]Phase{InPreparing, InStopping, FallbackStarting, OutStarting, OutFinishing, Returned}, p):
		return OwnerDocker
	}
	return OwnerNone
}

// Moving reports whether a command has yet to complete a move.
func (p Phase) Moving() bool { return p != Moved && p != Returned }

// Inward reports whether the phase is a step of "apply --from-docker".
func (p Phase) Inward() bool {
	return slices.Contains([]Phase{InPreparing, InStopping, InImporting, InStarting, FallbackStopping, FallbackStarting}, p)
}

// A Project is the record of one namespace.
type Project struct {
	Namespace string `json:"namespace"`
	// Generation counts the changes of Spec. It is 0 for a record that is not stored.
	Generation int64 `json:"generation,omitempty"`
	Spec       `json:"spec"`
	Status     Status `json:"status,omitzero"`
}

// Spec is the part of a record that the commands write.
type Spec struct {
	Phase      Phase  `json:"phase"`
	Node       string `json:"node"`       // whose host has the engine
	Name       string `json:"name"`       // of the Compose project
	EngineRoot string `json:"engineRoot"` // the engine's data directory

	Attempt string `json:"attempt,omitempty"` // identifies one move or fallback
	Reason  string `json:"reason,omitempty"`  // why the move is being reversed, or was
	Command string `json:"command,omitempty"` // that continues the move, if not the default

	Directory string   `json:"directory,omitempty"`
	Files     []string `json:"files,omitempty"`
	EnvFiles  []string `json:"envFiles,omitempty"`
	Profiles  []string `json:"profiles,omitempty"`
	Group     []string `json:"group,omitempty"` // the namespaces that move together
	// Hosts are host names that the project's proxy serves, and that no label has. The check requests them.
	Hosts []string `json:"hosts,omitempty"`

	Containers []Container `json:"containers,omitempty"`
	Volumes    []Volume    `json:"volumes,omitempty"`
	// SkeinRan means that a Pod may have written to the volumes. The cluster sets it whenever skein
	// owns the project.
	SkeinRan bool `json:"skeinRan,omitempty"`
}

// A Container is one of Docker's containers, as it was before skein changed it.
type Container struct {
	ID      string        `json:"id"`
	Name    string        `json:"name"`
	Service string        `json:"service,omitempty"`
	Image   string        `json:"image,omitempty"`
	Restart RestartPolicy `json:"restart,omitzero"`
	Running bool          `json:"running,omitempty"`
	Unready bool          `json:"unready,omitempty"` // it did not work, so its service is not judged
}

// A RestartPolicy is Docker's restart policy.
type RestartPolicy struct {
	Name       string `json:"name,omitempty"`
	MaxRetries int    `json:"maxRetries,omitempty"`
}

// Restarts reports whether Docker may start a container by itself.
func (r RestartPolicy) Restarts() bool { return r.Name != "" && r.Name != "no" }

// Validate returns the first error in a Spec.
func (s *Spec) Validate() error {
	switch {
	case !slices.Contains(phases, s.Phase):
		return fmt.Errorf("unknown phase %.40q", s.Phase)
	case s.Node == "", s.Name == "":
		return errors.New("the node and the name of the Compose project are required")
	case !path.IsAbs(s.EngineRoot):
		return errors.New("the engine's data directory must be an absolute path")
	}

	for _, v := range s.Volumes {
		if err := v.validate(); err != nil {
			return err
		}
	}
	return nil
}

// RestartPolicyOf returns the restart policy that a container had before skein disabled it. For an
// unknown container, it returns that of another one of the service.
func (p *Project) RestartPolicyOf(id, service string) (RestartPolicy, bool) {
	known := slices.Concat(p.Containers, p.Status.Disabled)
	i := slices.IndexFunc(known, func(c Container) bool { return c.ID == id })
	if i < 0 {
		i = slices.IndexFunc(known, func(c Container) bool { return c.Service == service })
	}
	if i < 0 {
		return RestartPolicy{}, false
	}
	return known[i].Restart, true
}

// MoveInCommand returns the command that moves the project into skein.
func (p *Project) MoveInCommand() string { return "skein apply --from-docker -p " + p.Name }

// MoveOutCommand returns the command that moves the project to Docker.
func (p *Project) MoveOutCommand() string { return "skein down --to-docker -p " + p.Namespace }

// ContinueCommand returns the command that continues the move in progress.
func (p *Project) ContinueCommand() string {
	if p.Phase.Inward() {
		return cmp.Or(p.Command, "skein apply --from-docker")
	}
	return cmp.Or(p.Command, p.MoveOutCommand())
}

// Move names the move in progress.
func (p *Project) Move() string {
	if p.Phase.Inward() {
		return "the move of project " + p.Namespace + " from Docker"
	}
	return "the move of project " + p.Namespace + " to Docker"
}

// Refusal returns why skein must not run or change the project, and the way forward. Both are empty if
// skein owns it.
func (p *Project) Refusal() (reason, hint string) {
	switch {
	case p.Phase.Owner() == OwnerSkein:
		return "", ""
	case p.Phase.Moving():
		return p.Move() + " has not finished", p.instruction("if it was interrupted, continue it", p.ContinueCommand())
	}
	return "project " + p.Namespace + " belongs to Docker on node " + p.Node, p.instruction("move it into skein", p.MoveInCommand())
}

func (p *Project) instruction(goal, command string) string {
	return goal + ` with "` + command + `" on ` + p.Node
}

// Limits on a Status.
const (
	maxStops    = 10
	maxDisabled = 100
	// StopMemory is for how long "status" shows a Stop. Stops that are closer together form a series.
	StopMemory = 24 * time.Hour
)

// Status is the part of a record that the cluster writes.
type Status struct {
	HasBaseline bool `json:"hasBaseline,omitempty"`

	Stops       []Stop    `json:"stops,omitempty"`      // the latest, oldest first
	SeriesBegan time.Time `json:"seriesBegan,omitzero"` // the first Stop of the latest series
	// Disabled lists the containers whose restart policy the node has set to "no".
	Disabled []Container `json:"disabled,omitempty"`
	// Failure is why a container of the project keeps running in Docker.
	Failure string `json:"failure,omitempty"`
	// Jobs lists the lines of the host's jobs that still use the project through Docker.
	Jobs []Job `json:"jobs,omitempty"`

	// Places is reported separately. It is nil in any other report.
	Places []Place `json:"places,omitzero"`
}

// A Stop records that the node has stopped one of Docker's containers.
type Stop struct {
	Container string    `json:"container"`
	At        time.Time `json:"at"`
	// Overlapped means that skein ran the project on that node too, so the container was killed.
	Overlapped bool `json:"overlapped,omitempty"`
}

// Add merges a node's report into s. A repeated report changes nothing.
func (s *Status) Add(report *Status) {
	if report.Places != nil {
		s.Places = report.Places
		return
	}
	s.Failure = report.Failure
	s.Jobs = report.Jobs

	for _, stop := range report.Stops {
		if slices.ContainsFunc(s.Stops, func(old Stop) bool { return old.Container == stop.Container && old.At.Equal(stop.At) }) {
			continue
		}
		if len(s.Stops) == 0 || stop.At.Sub(s.Stops[len(s.Stops)-1].At) >= StopMemory {
			s.Stops = nil
			s.SeriesBegan = stop.At
		}
		s.Stops = append(s.Stops, stop)
	}
	s.Stops = s.Stops[max(0, len(s.Stops)-maxStops):]

	for _, c := range report.Disabled {
		s.Disabled = slices.DeleteFunc(s.Disabled, func(old Container) bool { return old.Name == c.Name })
		s.Disabled = append(s.Disabled, c)
	}
	s.Disabled = s.Disabled[max(0, len(s.Disabled)-maxDisabled):]
}

// StoppedNames returns the containers in Stops as a sorted list.
func (s *Status) StoppedNames() string {
	var names []string
	for _, stop := range s.Stops {
		names = append(names, stop.Container)
	}
	slices.Sort(names)
	return strings.Join(slices.Compact(names), ", ")
}
