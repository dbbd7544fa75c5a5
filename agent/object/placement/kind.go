// Package placement defines the kind ProjectPlacement, and what it means for Pod templates. See DESIGN.md.
package placement

import (
	"path"
	"slices"
	"strconv"
	"strings"
	"unicode"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/schema"
	"github.com/skein-dev/skein/internal/project/inplace"
)

// Limits on the paths of a placement, which every node stores.
const (
	maxPaths      = 512
	maxPathLength = 1024
)

// A ProjectPlacement keeps the bind mounts of a Compose project on one node, and allows the project's
// namespace to mount them there.
type ProjectPlacement struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata,omitempty"`
	Spec              inplace.Spec   `json:"spec"`
	Status            inplace.Status `json:"status"`
}

// Kind describes ProjectPlacements.
func Kind() *kind.Kind {
	return kind.New(kind.Kind{
		Name: inplace.Kind, APIVersion: kind.Group, Namespaced: true, Manifest: true,
		Restore: kind.RestoreEarly, Deletion: kind.DeleteAtOnce, Writer: kind.RoleAdmin, Awaits: kind.No, OnDrain: kind.DrainNothing,
		Without: "Selectable Default PodTemplate Scale Index Explain",
		Fields: []schema.Rule{
			schema.Accept("spec.node", "spec.directory", "spec.home", "spec.paths.path", "spec.paths.readOnly", "spec.paths.device"),
			schema.Accept("spec.paths.propagates", "spec.sharedVolumes.name", "spec.sharedVolumes.path"),
			schema.Accept("spec.initialVolumes.path", "spec.initialVolumes.claim", "spec.initialVolumes.file"),
			schema.ClusterSets("status"),
		},
	}, kind.Parts[ProjectPlacement]{
		Columns: columns, Validate: validate, Immutable: immutable, Health: health,
		Spec:   func(p *ProjectPlacement) any { return &p.Spec },
		Status: func(next, old *ProjectPlacement) { next.Status = old.Status },
		// A backup that was taken during a move has the workloads from before or after it.
		RestoreStatus: func(next, saved *ProjectPlacement) {
			next.Status = inplace.Status{Volumes: saved.Status.Volumes, Uploads: saved.Status.Uploads, Returned: saved.Status.Returned}
		},
	})
}

var columns = []kind.ColumnOf[ProjectPlacement]{
	kind.NameColumn[ProjectPlacement](),
	{Name: "NODE", Cell: func(p *ProjectPlacement, _ *kind.TableOptions) string { return p.Spec.Node }},
	{Name: "DIRECTORY", Cell: func(p *ProjectPlacement, _ *kind.TableOptions) string { return p.Spec.Directory }},
	{Name: "PATHS", Cell: func(p *ProjectPlacement, _ *kind.TableOptions) string { return strconv.Itoa(len(p.Spec.Paths)) }},
	{Name: "VOLUMES", Cell: func(p *ProjectPlacement, _ *kind.TableOptions) string { return strconv.Itoa(len(p.Status.Volumes)) }},
	kind.AgeColumn[ProjectPlacement](),
}

func validate(p *schema.Problems, obj *ProjectPlacement) {
	if obj.Name != inplace.Name {
		p.Add("metadata.name", "must be %q, because a namespace has one project", inplace.Name)
	}
	p.Each("spec.node", obj.Spec.Node, validation.IsDNS1123Subdomain(obj.Spec.Node))
	validatePath(p, "spec.directory", obj.Spec.Directory)
	if obj.Spec.Home != "" {
		validatePath(p, "spec.home", obj.Spec.Home)
	}
	validateInitialVolumes(p, obj.Spec.InitialStatus().Volumes)
	validateSharedVolumes(p, obj.Spec.SharedVolumes)
	if len(obj.Spec.Paths) > maxPaths {
		p.Add("spec.paths", "must have at most %d entries", maxPaths)
		return
	}

	seen := map[string]bool{}
	for i, entry := range obj.Spec.Paths {
		at := schema.Indexed("spec.paths", i)
		validatePath(p, at+".path", entry.Path)
		if seen[entry.Path] {
			p.Add(at+".path", "%q is listed twice", schema.Clip(entry.Path))
		}
		seen[entry.Path] = true

		if entry.Device && !inplace.Within(entry.Path, "/dev") {
			p.Add(at+".device", "requires a path in /dev, because a container can create device files elsewhere")
		}
	}
}

func validateSharedVolumes(p *schema.Problems, volumes []inplace.SharedVolume) {
	if len(volumes) > maxPaths {
		p.Add("spec.sharedVolumes", "must have at most %d entries", maxPaths)
		return
	}
	for i, v := range volumes {
		validatePath(p, schema.Indexed("spec.sharedVolumes", i)+".path", v.Path)
	}
}

func validateInitialVolumes(p *schema.Problems, volumes []inplace.Volume) {
	if len(volumes) > maxPaths {
		p.Add("spec.initialVolumes", "must have at most %d entries", maxPaths)
		return
	}

	for i, v := range volumes {
		at := schema.Indexed("spec.initialVolumes", i)
		validatePath(p, at+".path", v.Path)
		p.Each(at+".claim", v.Claim, validation.IsDNS1123Subdomain(v.Claim))
		if inplace.Overlaps(volumes[:i], v.Path) {
			p.Add(at+".path", "%q shares files with an earlier entry", schema.Clip(v.Path))
		}
	}
}

func validatePath(p *schema.Problems, at, name string) {
	switch {
	case !path.IsAbs(name) || path.Clean(name) != name:
		p.Add(at, `%q: must be an absolute path without ".", ".." or a trailing slash`, schema.Clip(name))
	case len(name) > maxPathLength:
		p.Add(at, "must have at most %d bytes", maxPathLength)
	case strings.ContainsFunc(name, unicode.IsControl):
		p.Add(at, "must not contain control characters")
	}
}

func immutable(next, old *ProjectPlacement, p *schema.Problems) {
	if move := old.Status.Move; move.Active() && next.Spec.Node != old.Spec.Node {
		p.Add("spec.node", "cannot be changed during %s", move.Describe())
	}

	// The next apply would derive another path for the mount, and find no claim for it.
	for _, u := range old.Status.Uploads {
		if next.Spec.Directory != old.Spec.Directory && inplace.Within(u.Path, old.Spec.Directory) {
			p.Add("spec.directory", "cannot be changed while the files of %s are in secret/%s", u.Path, u.Secret)
		}
	}
	for _, v := range old.Status.Volumes {
		rebased := func(from, to string) bool { return from != "" && from != to && inplace.Within(v.Path, from) }
		isOwn := inplace.Within(v.Path, old.Spec.Directory)
		switch {
		case rebased(old.Spec.Directory, next.Spec.Directory):
			p.Add("spec.directory", "cannot be changed while the data of %s is in persistentvolumeclaim/%s", v.Path, v.Claim)
		case !isOwn && rebased(old.Spec.Home, next.Spec.Home):
			p.Add("spec.home", "cannot be changed while the data of %s is in persistentvolumeclaim/%s", v.Path, v.Claim)
		}
	}
}

func health(p *ProjectPlacement, _ func() []*corev1.Pod) kind.Health {
	var out kind.Health
	if move := p.Status.Move; len(move.Stopped()) > 0 {
		out.Notes = append(out.Notes, "project "+p.Namespace+": the services that use the data are stopped for "+move.Describe())
	}
	return out
}

// DeepCopyObject implements runtime.Object.
func (p *ProjectPlacement) DeepCopyObject() runtime.Object {
	out := *p
	p.ObjectMeta.DeepCopyInto(&out.ObjectMeta)
	out.Spec.Paths = slices.Clone(p.Spec.Paths)
	out.Spec.InitialVolumes = slices.Clone(p.Spec.InitialVolumes)
	out.Spec.SharedVolumes = slices.Clone(p.Spec.SharedVolumes)
	out.Status.Volumes = slices.Clone(p.Status.Volumes)
	out.Status.Uploads = slices.Clone(p.Status.Uploads)
	out.Status.Returned = slices.Clone(p.Status.Returned)
	if p.Status.Move != nil {
		move := *p.Status.Move
		move.Volumes = slices.Clone(move.Volumes)
		move.Uploads = slices.Clone(move.Uploads)
		move.Claims = slices.Clone(move.Claims)
		move.Notes = slices.Clone(move.Notes)
		out.Status.Move = &move
	}
	return &out
}
