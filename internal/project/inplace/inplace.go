// Package inplace defines the placement of a Compose project whose bind mounts stay on a node. The CLI
// converts files with it, and the cluster stores it as a ProjectPlacement.
//
// All paths are those of the node: absolute, clean and separated by slashes.
package inplace

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
)

const (
	// Kind is the name of the kind that stores a Placement.
	Kind = "ProjectPlacement"
	// Name is the name of a namespace's only ProjectPlacement.
	Name = "project"
)

// A Placement records where the bind mounts of a project are.
type Placement struct {
	Spec   Spec   `json:"spec"`
	Status Status `json:"status,omitzero"`
}

// Spec is the part of a Placement that an administrator writes.
type Spec struct {
	// Node has the paths.
	Node string `json:"node"`
	// Directory is the base of the relative paths in the Compose file.
	Directory string `json:"directory"`
	// Home is the base of the paths that start with a tilde.
	Home string `json:"home,omitempty"`
	// Paths lists the host paths that the namespace's Pods may mount on Node.
	Paths []Path `json:"paths,omitempty"`
	// InitialVolumes becomes Status.Volumes when the placement is created, and has no effect afterwards. It
	// lists the claims that have outlived an earlier placement.
	InitialVolumes []InitialVolume `json:"initialVolumes,omitempty"`
	// SharedVolumes lists the volumes of the Compose file that are host paths, because other projects use them.
	SharedVolumes []SharedVolume `json:"sharedVolumes,omitempty"`
}

// A SharedVolume is a named volume that the project mounts from a host path.
type SharedVolume struct {
	Name string `json:"name"` // its compose.Claim.Source
	Path string `json:"path"`
}

// SharedPath returns the path of a shared volume, or "".
func (s *Spec) SharedPath(name string) string {
	if i := slices.IndexFunc(s.SharedVolumes, func(v SharedVolume) bool { return v.Name == name }); i >= 0 {
		return s.SharedVolumes[i].Path
	}
	return ""
}

// SharesVolumeAt reports whether one of the shared volumes has a path.
func (s *Spec) SharesVolumeAt(path string) bool {
	return slices.ContainsFunc(s.SharedVolumes, func(v SharedVolume) bool { return v.Path == path })
}

// An InitialVolume has the fields of a Volume that do not describe a move.
type InitialVolume struct {
	Path  string `json:"path"`
	Claim string `json:"claim"`
	File  bool   `json:"file,omitempty"`
}

// InitialStatus returns the status of a new placement.
func (s *Spec) InitialStatus() (status Status) {
	for _, v := range s.InitialVolumes {
		status.Volumes = append(status.Volumes, Volume{Path: v.Path, Claim: v.Claim, File: v.File})
	}
	return status
}

// A Path is a file or directory that a project may mount.
type Path struct {
	Path     string `json:"path"`
	ReadOnly bool   `json:"readOnly,omitempty"`
	// Device allows access to the devices at the path.
	Device bool `json:"device,omitempty"`
	// Propagates lets a read-only mount receive the host's later mounts, which may be writable.
	Propagates bool `json:"propagates,omitempty"`
}

// Covers reports whether p allows everything that want does.
func (p Path) Covers(want Path) bool {
	if p.Path != want.Path || p.ReadOnly && !want.ReadOnly {
		return false
	}
	if want.Propagates && p.ReadOnly && !p.Propagates {
		return false
	}
	return p.Device || !want.Device
}

// Allows reports whether one of the paths covers want.
func (s *Spec) Allows(want Path) bool {
	return slices.ContainsFunc(s.Paths, func(p Path) bool { return p.Covers(want) })
}

// Has reports whether a path is listed, with any access.
func (s *Spec) Has(path string) bool { return s.Allows(Path{Path: path, ReadOnly: true}) }

// Add makes the spec allow want. It does not modify the previous Paths.
func (s *Spec) Add(want Path) {
	paths := slices.Clone(s.Paths)
	if i := slices.IndexFunc(paths, func(p Path) bool { return p.Path == want.Path }); i >= 0 {
		paths[i].ReadOnly = paths[i].ReadOnly && want.ReadOnly
		paths[i].Device = paths[i].Device || want.Device
		paths[i].Propagates = paths[i].Propagates || want.Propagates
	} else {
		paths = append(paths, want)
	}

	slices.SortFunc(paths, func(a, b Path) int { return strings.Compare(a.Path, b.Path) })
	s.Paths = paths
}

// Status is the part of a Placement that the cluster writes.
type Status struct {
	// Volumes lists the paths whose data is in claims. None is below another.
	Volumes []Volume `json:"volumes,omitempty"`
	// Uploads lists the paths whose files are in Secrets. None is within one of Volumes.
	Uploads []Upload `json:"uploads,omitempty"`
	// Returned lists the paths whose data has come back from a claim. The project's users may have
	// written to it there, so a symbolic link in it is not trusted even if the path is read-only.
	Returned []string `json:"returned,omitempty"`
	// Move is the running or the last move.
	Move *Move `json:"move,omitempty"`
}

// A Volume is a path whose data is in a claim, together with the paths below it.
type Volume struct {
	Path  string `json:"path"`
	Claim string `json:"claim"`
	// File means that the claim holds a single file, under its base name.
	File bool `json:"file,omitempty"`
	// Aside is the name to which the move renames the file or directory at Path.
	Aside string `json:"aside,omitempty"`
	// Bytes is the size of the files when the move was requested.
	Bytes int64 `json:"bytes,omitempty"`
}

// SubPath returns the location in the claim of a path within v.Path. It is empty for the whole claim.
func (v Volume) SubPath(path string) string {
	if v.File {
		return v.Path[strings.LastIndexByte(v.Path, '/')+1:]
	}
	return strings.TrimPrefix(strings.TrimPrefix(path, v.Path), "/")
}

// Record changes the status to the result of a move.
func (s *Status) Record(move *Move) {
	for _, v := range move.Volumes {
		s.Volumes = slices.DeleteFunc(s.Volumes, func(other Volume) bool { return other.Path == v.Path })
		switch {
		case !move.Back:
			s.Volumes = append(s.Volumes, v)
			s.Uploads = slices.DeleteFunc(s.Uploads, func(u Upload) bool { return Within(u.Path, v.Path) })
		case !slices.Contains(s.Returned, v.Path):
			s.Returned = append(s.Returned, v.Path)
		}
	}

	for _, u := range move.Uploads {
		s.Uploads = slices.DeleteFunc(s.Uploads, func(other Upload) bool { return other.Path == u.Path })
		if !move.Back {
			s.Uploads = append(s.Uploads, u)
		}
	}
}

// VolumeIn returns the path whose current data is in a claim.
func (s *Status) VolumeIn(claim string) (Volume, bool) {
	i := slices.IndexFunc(s.Volumes, func(v Volume) bool { return v.Claim == claim })
	if i < 0 {
		return Volume{}, false
	}
	return s.Volumes[i], true
}

// VolumeOf returns the volume that has the data of a path.
func (s *Status) VolumeOf(path string) (Volume, bool) { return Containing(s.Volumes, path) }

// Containing returns the volume whose Path is path or a directory above it.
func Containing(volumes []Volume, path string) (Volume, bool) {
	for _, v := range volumes {
		if Within(path, v.Path) {
			return v, true
		}
	}
	return Volume{}, false
}

// Below returns a volume whose Path is inside dir, so that a mount of dir lacks its data. The root
// directory has none, because only monitoring agents mount it.
func Below(volumes []Volume, dir string) (Volume, bool) {
	for _, v := range volumes {
		if dir != "/" && v.Path != dir && Within(v.Path, dir) {
			return v, true
		}
	}
	return Volume{}, false
}

// Within reports whether path is dir or below it.
func Within(path, dir string) bool { return dir == "/" || strings.HasPrefix(path+"/", dir+"/") }

// A Move takes the data of paths into claims, or back.
type Move struct {
	// ID is chosen by the client, so that it can repeat its request.
	ID      string   `json:"id"`
	Back    bool     `json:"back,omitempty"`
	Phase   Phase    `json:"phase"`
	Volumes []Volume `json:"volumes,omitempty"`
	Uploads []Upload `json:"uploads,omitempty"`
	// Claims lists the claims that must be mirrored or, after a move back, must be on the node.
	Claims []string `json:"claims,omitempty"`
	// Error is why the move was canceled.
	Error string `json:"error,omitempty"`
	// Notes are messages for the user.
	Notes []string `json:"notes,omitempty"`
}

// A Phase is a step of a Move. Every step can be repeated.
type Phase string

// The phases of a Move.
const (
	// Syncing copies the files of a move into claims while the Pods run. A failure of this phase or of the
	// next two leads to Canceling.
	Syncing Phase = "Syncing"
	// Stopping stops the Pods after Syncing.
	Stopping Phase = "Stopping"
	// Copying copies what is left. A move back begins here, and stops the Pods first.
	Copying Phase = "Copying"
	// Placing renames the copies of a move back to their paths.
	Placing Phase = "Placing"
	// Finishing starts the Pods. It begins in the transaction that changes the workloads.
	Finishing Phase = "Finishing"
	// Canceling removes the copies, and gives the originals their names again.
	Canceling Phase = "Canceling"
	Ended     Phase = "Ended"
)

// Active reports whether a move has not ended. m may be nil.
func (m *Move) Active() bool { return m != nil && m.Phase != Ended }

// Held returns the volumes whose data is being moved. m may be nil.
func (m *Move) Held() []Volume {
	if !m.Active() || m.Phase == Finishing {
		return nil
	}
	return m.Volumes
}

// Stopped returns the Held volumes whose paths and claims no container may mount. m may be nil.
func (m *Move) Stopped() []Volume {
	if m.Active() && m.Phase == Syncing {
		return nil
	}
	return m.Held()
}

// Paths returns the paths that move.
func (m *Move) Paths() (paths []string) {
	for _, v := range m.Volumes {
		paths = append(paths, v.Path)
	}
	for _, u := range m.Uploads {
		paths = append(paths, u.Path)
	}
	return paths
}

// Describe names a move, as in "the move of /srv/data into a volume".
func (m *Move) Describe() string {
	direction := " into a volume"
	if m.Back {
		direction = " out of its volume"
	}
	if len(m.Paths()) == 0 {
		return "the move of a host path" + direction
	}
	return "the move of " + strings.Join(m.Paths(), ", ") + direction
}

// Annotation is on every Pod template of a project that has a Placement. Its value is a Mounts, which no
// move changes.
const Annotation = "compose.skein.dev/placed"

// Mounts describes the bind mounts of a Pod template.
type Mounts struct {
	// Paths maps the names of the Pod's volumes to the paths that they stand for.
	Paths map[string]string `json:"paths,omitempty"`
	// OwnNode means that the Compose file selects the node, so the selector does not depend on the paths.
	OwnNode bool `json:"ownNode,omitempty"`
}

// String returns the value of Annotation.
func (m Mounts) String() string {
	text, _ := json.Marshal(m) // it has only strings
	return string(text)
}

// ParseMounts parses the value of Annotation.
func ParseMounts(text string) (Mounts, error) {
	var m Mounts
	if err := json.Unmarshal([]byte(text), &m); err != nil {
		return Mounts{}, fmt.Errorf("parse the annotation %s: %w", Annotation, err)
	}
	return m, nil
}
