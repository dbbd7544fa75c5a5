package dockerproject

import (
	"cmp"
	"errors"
	"path"
	"slices"
	"strings"
)

// A Volume is the place of a claim's data in Docker.
type Volume struct {
	Claim     string `json:"claim"`          // empty if Shared is set
	Name      string `json:"name,omitempty"` // of Docker's volume; empty for a host path
	Path      string `json:"path,omitempty"`
	Service   string `json:"service,omitempty"`
	Target    string `json:"target,omitempty"`
	File      bool   `json:"file,omitempty"` // Path is a single file
	Anonymous bool   `json:"anonymous,omitempty"`
	Imported  bool   `json:"imported,omitempty"` // the claim has all of Docker's data

	// ID names the directory volume that the node fills from Path, or empties into it.
	ID string `json:"id,omitempty"`
	// Shared is like ID, but is the host directory of a volume to which several projects write.
	Shared string `json:"shared,omitempty"`
	// Copied means that Path is on another file system, so that the node cannot rename it.
	Copied bool `json:"copied,omitempty"`
	// View means that Path shows the data read-only while skein has it.
	View bool `json:"view,omitempty"`
	// Mirror means that the move in ends with a conversion into a mirrored volume.
	Mirror bool `json:"mirror,omitempty"`
}

// IsLocal reports whether the node transfers the volume within its host. The command writes any other.
func (v Volume) IsLocal() bool { return v.ID != "" || v.Shared != "" }

// Title returns the name of the volume for a message.
func (v Volume) Title() string { return cmp.Or(v.Claim, v.Name) }

func (v Volume) validate() error {
	isClean := func(name string) bool { return path.IsAbs(name) && path.Clean(name) == name && name != "/" }
	switch {
	case !v.IsLocal() && !v.View:
		return nil
	case !isClean(v.Path), v.Shared != "" && !isClean(v.Shared):
		return errors.New("the paths of a volume must be clean and absolute")
	case strings.Contains(v.ID, "/"), strings.HasPrefix(v.ID, "."):
		return errors.New("the ID of a volume must be a name")
	}
	return nil
}

// HasLocalVolumes reports whether the node has work in any Step.
func (s *Spec) HasLocalVolumes() bool { return slices.ContainsFunc(s.Volumes, Volume.IsLocal) }

// ViewOf returns the path of a claim's view, or "".
func (s *Spec) ViewOf(claim string) string {
	i := slices.IndexFunc(s.Volumes, func(v Volume) bool { return v.View && v.Claim == claim })
	if i < 0 || s.Phase == Returned {
		return ""
	}
	return s.Volumes[i].Path
}

// A Step is an action of the node on the local volumes of a project.
type Step string

const (
	// CopyAhead copies the volumes that cannot be renamed, while their services run.
	CopyAhead Step = "CopyAhead"
	// Take gives skein the data.
	Take Step = "Take"
	// Give gives Docker the data. If it has the data already, the step checks that they still exist.
	Give Step = "Give"
	// Release deletes what is left in skein of volumes that Docker has.
	Release Step = "Release"
)

var stepPhases = map[Step][]Phase{
	CopyAhead: {InPreparing, OutPreparing},
	Take:      {InImporting, FallbackStopping, OutResuming},
	Give:      {FallbackStopping, OutWriting, OutStarting},
	Release:   {InPreparing, FallbackStarting, OutFinishing},
}

// Allows reports whether a step belongs to the phase.
func (p Phase) Allows(step Step) bool { return slices.Contains(stepPhases[step], p) }

// HasViews reports whether skein has the data in the phase, and no Step may move it.
func (p Phase) HasViews() bool { return p.Owner() == OwnerSkein || p == OutStopping }

// A Reader is a running container's mount of a host path.
type Reader struct {
	Name    string // of the container, for a message
	Restart string // the command that restarts it
	PID     int
	Source  string // on the host
	Target  string // in the container
}

// A Place is the node's report on a volume that is being moved, or whose view is missing or has an outdated reader.
type Place struct {
	Volume string `json:"volume"`       // see Volume.Title
	At     string `json:"at,omitempty"` // the directory that has the data; empty if none does
	// Hidden is why the volume's Path does not show the data.
	Hidden string `json:"hidden,omitempty"`
	// Reader names a container that keeps a directory that the view no longer shows, until Restart is run.
	Reader  string `json:"reader,omitempty"`
	Restart string `json:"restart,omitempty"`
}
