package compose

import (
	"cmp"
	"context"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/internal/project/inplace"
)

// A project in place keeps its bind mounts on one node. The cluster stores their places, so the conversion
// reads only the uploaded files, and has the same result on every computer.
//
// Each mount first becomes a hostPath volume. Only placeMounts, which runs after the templates have been
// hashed, selects the node and substitutes the claims of the paths that have been moved into volumes. Such a
// move therefore restarts no dependents. The cluster makes the same substitution, and admission checks that
// both agree.

// InPlace requests that the bind mounts of a project stay on a node.
type InPlace struct {
	// Node has the files. It replaces the node of a stored placement.
	Node string
	// FindNode returns the node for a new placement if Node is empty.
	FindNode func(context.Context) (string, error)
	// Directory and Home are the bases of relative paths and of ~ on the node, in a new placement. They
	// default to the local ones.
	Directory, Home string
	// Replace takes the project's files as they are on this computer, which must be the node. The
	// directories of a stored placement, and claims with copies of local files, do not count.
	Replace bool
	// SharedVolumes, if not nil, replaces those of a stored placement.
	SharedVolumes []inplace.SharedVolume
}

// A PlacedMount is a bind mount or a device of a project in place.
type PlacedMount struct {
	Service, Target string
	Path            string // on the node
	ReadOnly        bool
	Claim           string // has the data instead of Path; may be empty
	At              string
}

// placing is the state of the conversion of a project in place.
type placing struct {
	inplace.Placement
	stored    *inplace.Placement // may be nil
	literal   bool               // absolute paths are those of the node
	declare   bool               // the manifest includes a changed placement
	templates []placedTemplate
}

type placedTemplate struct {
	service string // the first of the Pod
	mounts  inplace.Mounts
	at      string
}

// findNode completes a request for a project that has no placement yet.
func (o *Options) findNode(ctx context.Context, stored *Stored) (err error) {
	if o.InPlace == nil || o.InPlace.Node != "" || o.InPlace.FindNode == nil || stored.Placement != nil {
		return nil
	}

	request := *o.InPlace
	request.Node, err = request.FindNode(ctx)
	o.InPlace = &request
	return err
}

// planPlacement sets c.placing if the project is in place, or is to be.
func (c *converter) planPlacement(options Options) {
	request := options.InPlace
	stored := c.claims.stored.Placement
	if request == nil && stored == nil {
		return
	}

	p := &placing{stored: stored, declare: request != nil || options.Inspect != nil}
	c.placing = p
	if stored != nil {
		p.Placement = *stored
	}
	if request == nil {
		return
	}

	p.Spec.Node = cmp.Or(request.Node, p.Spec.Node)
	if stored != nil && stored.Spec.Node != p.Spec.Node && !request.Replace {
		c.warn("", "the services will use the files on node %s; those on node %s are not copied", p.Spec.Node, stored.Spec.Node)
	}
	p.literal = request.Replace
	if request.SharedVolumes != nil {
		p.Spec.SharedVolumes = request.SharedVolumes
	}
	if stored == nil || request.Replace {
		home, _ := os.UserHomeDir() // without one, the loader has refused a path with ~
		p.Spec.Directory = path.Clean(cmp.Or(request.Directory, filepath.ToSlash(c.project.WorkingDir)))
		p.Spec.Home = cmp.Or(request.Home, filepath.ToSlash(home))
		if p.Spec.Home != "" {
			p.Spec.Home = path.Clean(p.Spec.Home)
		}
	}
	if stored == nil && !request.Replace {
		if c.fetched {
			c.refuse("", "download the file into the project's directory", "--in-place cannot be used with a Compose file from a URL")
		}
		c.recoverVolumes()
	}
}

// rebase returns the path below to that corresponds to name below from.
func rebase(name, from, to string) string {
	rel, err := filepath.Rel(from, name)
	if err != nil {
		return filepath.ToSlash(name)
	}
	return path.Join(to, filepath.ToSlash(rel))
}

// nodePath returns the place on the node of a mount's source. relative and inHome are as in volumeMount.
func (c *converter) nodePath(source string, relative, inHome bool) string {
	written := path.Clean(filepath.ToSlash(source))
	if c.placing == nil {
		return written
	}

	spec := &c.placing.Spec
	home, _ := os.UserHomeDir()
	viaHome := rebase(source, home, cmp.Or(spec.Home, filepath.ToSlash(home)))
	switch {
	case inHome:
		return viaHome
	case relative:
		return rebase(source, c.project.WorkingDir, spec.Directory)
	case c.placing.literal, spec.Has(written):
		return written
	case isWithin(source, c.project.WorkingDir): // as with ${PWD}
		return rebase(source, c.project.WorkingDir, spec.Directory)
	case isWithin(source, home) && spec.Has(viaHome): // as with ${HOME}
		return viaHome
	}
	return written
}

// devicePath returns the place on the node of a volume whose driver_opts bind a directory.
func (c *converter) devicePath(key string) string {
	written := c.unresolved.Volumes[key].DriverOpts["device"]
	rest, inHome := strings.CutPrefix(written, "~")
	switch {
	case c.placing == nil || path.IsAbs(written):
		return c.nodePath(c.project.Volumes[key].DriverOpts["device"], false, false)
	case inHome:
		return path.Join(c.placing.Spec.Home, rest)
	}
	return path.Join(c.placing.Spec.Directory, written)
}

// isPlaced reports whether a mount of a project in place is of the node's files. The time zone files and
// the socket of a container engine are not, so they tie no service to the node.
func (c *converter) isPlaced(m volumeMount) bool {
	source := filepath.ToSlash(m.Source)
	isSpecial := slices.Contains(engineSockets, source) || source == "/etc/localtime" || source == "/etc/timezone"
	return c.placing != nil && m.Type == types.VolumeTypeBind && !isSpecial
}

// placedBind converts a bind mount of a project in place.
func (p *pod) placedBind(m volumeMount) *corev1.VolumeMount {
	name := p.c.nodePath(m.Source, m.relative, m.inHome)
	placing := p.c.placing
	stored, converted := placing.Status.VolumeOf(name)
	isHere := name == filepath.ToSlash(m.Source)
	isOwn := inplace.Within(name, placing.Spec.Directory)
	_, statErr := os.Lstat(m.Source)

	switch isNew := !placing.Spec.Has(name); {
	case converted && statErr == nil:
		p.c.warn(m.at, `%s is not used, because its data has been moved into a volume; change it there with "skein cp", or move it back with "%s"`,
			p.c.displayPath(m.Source), inplace.ReturnCommand(p.c.namespace, stored.Path))
	case converted, !placing.Status.IsOnNode(name):
	case !isHere && isFile(m.Source):
		p.c.warn(m.at, "%s is not uploaded: the service mounts %s on node %s", p.c.displayPath(m.Source), name, placing.Spec.Node)
	case isNew && isHere && isOwn && isAbsent(m.Source) && looksLikeFile(m.Source, m.Target):
		p.c.refuse(m.at, suggestFile(m.Source), "file %s does not exist", m.Source)
		p.c.localRefusals++ // the first pass does not know which files have been converted
		return nil
	}
	p.c.warnAboutLoneDatabase(m)
	return p.placedMount(m, name, m.Source)
}

// placedVolume converts the mount of a named volume that is the directory name on the node.
func (p *pod) placedVolume(m volumeMount, name string) *corev1.VolumeMount {
	if m.Volume != nil {
		name = path.Join(name, path.Join("/", m.Volume.Subpath))
	}
	return p.placedMount(m, name, p.c.localPathOf(name))
}

// localPathOf returns the place on this computer of a path on the node.
func (c *converter) localPathOf(name string) string {
	if dir := c.placing.Spec.Directory; inplace.Within(name, dir) {
		return filepath.Join(c.project.WorkingDir, strings.TrimPrefix(name, dir))
	}
	return filepath.FromSlash(name)
}

// placedMount mounts the path name on the node. local is its place on this computer.
func (p *pod) placedMount(m volumeMount, name, local string) *corev1.VolumeMount {
	if u, uploaded := p.c.placing.Status.UploadOf(name); uploaded {
		p.c.upload(u, local, m)
	}

	p.exclusive = p.exclusive || !m.ReadOnly && !slices.Contains(commonHostPaths, name)
	volume := p.volume(objectName("node-"+name), hostPathVolume(name, corev1.HostPathUnset))
	p.place(volume, inplace.Path{Path: name, ReadOnly: m.ReadOnly}, PlacedMount{Service: m.owner.Name, Target: m.Target, At: m.at})
	return &corev1.VolumeMount{Name: volume, MountPath: m.Target, ReadOnly: m.ReadOnly}
}

// placeDevice records the mount of a device.
func (p *pod) placeDevice(s types.ServiceConfig, source string, mount *corev1.VolumeMount, at string) {
	if !inplace.Within(source, "/dev") {
		p.c.refuse(at, "name the device in /dev", "devices: a project in place cannot use %s", source)
		return
	}

	p.place(mount.Name, inplace.Path{Path: source, ReadOnly: mount.ReadOnly, Device: true}, PlacedMount{Service: s.Name, Target: mount.MountPath, At: at})
}

// place records that a volume of the Pod stands for a path.
func (p *pod) place(volume string, want inplace.Path, mount PlacedMount) {
	if p.placed == nil {
		p.placed = map[string]string{}
	}
	p.placed[volume] = want.Path

	placing := p.c.placing
	if !placing.Spec.Allows(want) {
		placing.Spec.Add(want)
		p.c.out.NewPaths = append(p.c.out.NewPaths, NewPath{Path: want, At: mount.At})
	}

	mount.Path = want.Path
	mount.ReadOnly = want.ReadOnly
	if v, converted := placing.Status.VolumeOf(want.Path); converted {
		mount.Claim = v.Claim
		p.c.require(mount.At, "persistentvolumeclaim", v.Claim, "persistentvolumeclaim/"+v.Claim+" should have the data of "+v.Path,
			"skein volume undelete "+v.Claim)
	}
	p.c.out.Placed = append(p.c.out.Placed, mount)
}

// A NewPath is a mount that the stored placement of a project does not allow.
type NewPath struct {
	inplace.Path
	At string
}

// recordPlaced annotates the Pod of a project in place. It must follow pod.spec.
func (p *pod) recordPlaced() {
	if p.c.placing == nil {
		return
	}

	selectsNode := p.selector[hostnameLabel] != "" || p.needsOrigin
	mounts := inplace.Mounts{Paths: p.placed, OwnNode: len(p.placed) > 0 && selectsNode}
	p.annotations[inplace.Annotation] = mounts.String()
	at := p.at(p.group[0])
	p.c.placing.templates = append(p.c.placing.templates, placedTemplate{service: p.group[0].Name, mounts: mounts, at: at})

	if isGlobal(p.group[0]) && p.c.placing.pins(mounts) {
		p.c.warn(at, "the global service runs only on the node that has its bind mounts")
	}
}

// pins reports whether any of the paths is still on the node.
func (p *placing) pins(mounts inplace.Mounts) bool {
	for _, name := range mounts.Paths {
		if p.Status.IsOnNode(name) {
			return true
		}
	}
	return false
}

// placeMounts gives the templates their node and their claims, and adds the placement to the manifest.
func (c *converter) placeMounts() {
	p := c.placing
	if p == nil {
		return
	}
	for _, t := range p.templates {
		spec := &c.workloadOf(t.service).template.Spec
		p.substituteSources(spec, t.mounts)
		c.pin(spec, t)
	}

	c.out.Placement = &p.Placement
	c.out.PlacementChanged = p.stored == nil || !sameSpec(p.stored.Spec, p.Spec)
	if !c.out.PlacementChanged || !p.declare {
		return
	}

	placement := c.put(c.sources.at("services"), "skein.dev/v1", inplace.Kind, &placementObject{ObjectMeta: c.meta(inplace.Name, nil), Spec: p.Spec})
	c.drafts = slices.Insert(c.drafts[:len(c.drafts)-1], 1, placement) // after the Namespace
}

// A placementObject declares the placement of a project.
type placementObject struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata"`
	Spec              inplace.Spec `json:"spec"`
}

func sameSpec(a, b inplace.Spec) bool {
	sameBase := a.Node == b.Node && a.Directory == b.Directory && a.Home == b.Home
	return sameBase && slices.Equal(a.Paths, b.Paths) && slices.Equal(a.SharedVolumes, b.SharedVolumes)
}

func (p *placing) substituteSources(spec *corev1.PodSpec, mounts inplace.Mounts) {
	for i := range spec.Volumes {
		volume := &spec.Volumes[i]
		name := mounts.Paths[volume.Name]
		var subPath string
		if v, converted := p.Status.VolumeOf(name); converted {
			volume.VolumeSource = claimSource(v.Claim)
			subPath = v.SubPath(name)
		} else if u, uploaded := p.Status.UploadOf(name); uploaded {
			volume.VolumeSource = uploadSource(u)
			subPath = u.SubPath()
		} else {
			continue
		}

		for _, mount := range mountsOf(spec) {
			if mount.Name == volume.Name {
				mount.SubPath = subPath
			}
		}
	}
}

// pin ties a template with a path in place to the placement's node.
func (c *converter) pin(spec *corev1.PodSpec, t placedTemplate) {
	node := c.placing.Spec.Node
	if !c.placing.pins(t.mounts) || node == "" { // the node is unknown in the first pass
		return
	}

	if other := spec.NodeSelector[hostnameLabel]; t.mounts.OwnNode && other != node {
		c.refuse(t.at, "remove the constraint, or use a named volume", "the service must run on node %s, but its bind mounts are on node %s", other, node)
		c.localRefusals++ // the first pass does not know which nodes have been replaced
		return
	}
	selectNode(spec, node)
}
