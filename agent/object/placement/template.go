package placement

import (
	"maps"
	"path"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"

	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/internal/project/inplace"
	"github.com/skein-dev/skein/internal/project/mountopts"
)

// MountsOf returns the bind mounts of a template. ok is false unless it was converted for a placement.
func MountsOf(t kind.PodTemplate) (_ inplace.Mounts, ok bool) {
	text, ok := t.Meta.Annotations[inplace.Annotation]
	if !ok {
		return inplace.Mounts{}, false
	}
	mounts, err := inplace.ParseMounts(text)
	return mounts, err == nil
}

// Apply makes a template use the present location of each of its bind mounts, and reports whether that
// has changed it. It replaces *t.Spec, but modifies nothing that the previous one refers to. p may be nil.
func (p *ProjectPlacement) Apply(t kind.PodTemplate) (changed bool) {
	if p == nil {
		return false
	}
	next := p.applied(t)
	if next == nil {
		return false
	}
	*t.Spec = *next
	return true
}

// Matches reports whether Apply would leave a template as it is.
func (p *ProjectPlacement) Matches(t kind.PodTemplate) bool { return p == nil || p.applied(t) == nil }

// applied returns the spec that Apply stores, or nil if it has no changes.
func (p *ProjectPlacement) applied(t kind.PodTemplate) *corev1.PodSpec {
	mounts, ok := MountsOf(t)
	if !ok || len(mounts.Paths) == 0 {
		return nil
	}

	spec := t.Spec.DeepCopy()
	inPlace := false
	for i := range spec.Volumes {
		v := &spec.Volumes[i]
		path, placed := mounts.Paths[v.Name]
		if !placed {
			continue
		}

		if stored, converted := p.Status.VolumeOf(path); converted {
			v.VolumeSource = corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: stored.Claim}}
			setSubPath(spec, v.Name, stored.SubPath(path))
			continue
		}

		if u, uploaded := p.Status.UploadOf(path); uploaded {
			if v.Secret == nil { // a template may name a later version of the Secret
				v.VolumeSource = corev1.VolumeSource{Secret: &corev1.SecretVolumeSource{SecretName: u.Secret, DefaultMode: new(corev1.SecretVolumeSourceDefaultMode)}}
			}
			setSubPath(spec, v.Name, u.SubPath())
			continue
		}

		inPlace = true
		if v.HostPath == nil || v.HostPath.Path != path {
			v.VolumeSource = corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: path, Type: new(corev1.HostPathUnset)}}
			setSubPath(spec, v.Name, "")
		}
	}

	switch {
	case mounts.OwnNode:
	case inPlace && spec.NodeSelector == nil:
		spec.NodeSelector = map[string]string{corev1.LabelHostname: p.Spec.Node}
	case inPlace:
		spec.NodeSelector[corev1.LabelHostname] = p.Spec.Node
	default:
		delete(spec.NodeSelector, corev1.LabelHostname)
		if len(spec.NodeSelector) == 0 {
			spec.NodeSelector = nil
		}
	}

	if equality.Semantic.DeepEqual(spec, t.Spec) {
		return nil
	}
	return spec
}

// volumeMounts returns pointers to the mounts of a volume in all containers of a spec.
func volumeMounts(spec *corev1.PodSpec, volume string) (mounts []*corev1.VolumeMount) {
	add := func(list []corev1.VolumeMount) {
		for i := range list {
			if list[i].Name == volume {
				mounts = append(mounts, &list[i])
			}
		}
	}

	for i := range spec.InitContainers {
		add(spec.InitContainers[i].VolumeMounts)
	}
	for i := range spec.Containers {
		add(spec.Containers[i].VolumeMounts)
	}
	for i := range spec.EphemeralContainers {
		add(spec.EphemeralContainers[i].VolumeMounts)
	}
	return mounts
}

func setSubPath(spec *corev1.PodSpec, volume, subPath string) {
	for _, m := range volumeMounts(spec, volume) {
		m.SubPath = subPath
	}
}

// Neutral returns a template that is the same wherever the data of its bind mounts is.
func Neutral(t kind.PodTemplate) kind.PodTemplate {
	spec := *t.Spec
	t.Spec = &spec
	new(ProjectPlacement).Apply(t)
	return t
}

// Paths returns the sorted paths that the bind mounts of a template stand for.
func Paths(t kind.PodTemplate) []string {
	mounts, _ := MountsOf(t)
	return slices.Compact(slices.Sorted(maps.Values(mounts.Paths)))
}

// Request returns the access that a hostPath volume of a template needs.
func Request(t kind.PodTemplate, v *corev1.Volume) inplace.Path {
	options, _ := mountopts.Parse(t.Meta.Annotations[mountopts.Annotation]) // the node reports errors
	hostType := typeOf(v.HostPath)

	return inplace.Path{
		Path:     v.HostPath.Path,
		ReadOnly: !slices.ContainsFunc(volumeMounts(t.Spec, v.Name), func(m *corev1.VolumeMount) bool { return !m.ReadOnly }),
		Device:   options[v.Name].Device || hostType == corev1.HostPathCharDev || hostType == corev1.HostPathBlockDev,
	}
}

func typeOf(source *corev1.HostPathVolumeSource) corev1.HostPathType {
	if source.Type == nil {
		return corev1.HostPathUnset
	}
	return *source.Type
}

// Pins reports whether the Pods of a template can only run on the placement's node.
func (p *ProjectPlacement) Pins(spec *corev1.PodSpec) bool {
	if spec.NodeName != "" {
		return spec.NodeName == p.Spec.Node
	}
	return spec.NodeSelector[corev1.LabelHostname] == p.Spec.Node
}

// Grants reports whether the placement allows a hostPath volume of a template. p may be nil.
func (p *ProjectPlacement) Grants(t kind.PodTemplate, v *corev1.Volume) bool {
	if p == nil || !p.Pins(t.Spec) {
		return false
	}

	want := Request(t, v)
	untyped := typeOf(v.HostPath) == corev1.HostPathUnset // the node checks no other type
	return (untyped || want.Device) && p.Spec.Allows(want)
}

// Untrusted returns the paths in which the project's users may have created symbolic links.
func (p *ProjectPlacement) Untrusted() []string {
	paths := slices.Clone(p.Status.Returned)
	for _, entry := range p.Spec.Paths {
		if !entry.ReadOnly && !entry.Device {
			paths = append(paths, entry.Path)
		}
	}
	return paths
}

// UntrustedIn returns the Untrusted paths of all placements of a node.
func UntrustedIn(placements []*ProjectPlacement) (paths []string) {
	for _, p := range placements {
		paths = append(paths, p.Untrusted()...)
	}
	return paths
}

// Recoverable returns the volume for a claim with the given source, if that names a path that the project
// mounts in place and has never converted under this placement.
func (p *ProjectPlacement) Recoverable(claim, source string) (v inplace.Volume, ok bool) {
	v, ok = p.Spec.VolumeFor(claim, source)
	if !ok || !p.Spec.Has(v.Path) || p.Status.Move.Active() {
		return inplace.Volume{}, false
	}

	wasConverted := inplace.Overlaps(p.Status.Volumes, v.Path) || !p.Status.IsOnNode(v.Path) || slices.Contains(p.Status.Returned, v.Path)
	return v, !wasConverted
}

// UsesAny reports whether a Pod uses the data of any of the volumes.
func UsesAny(spec *corev1.PodSpec, volumes []inplace.Volume) bool {
	return slices.ContainsFunc(spec.Volumes, func(source corev1.Volume) bool {
		return slices.ContainsFunc(volumes, func(v inplace.Volume) bool { return Uses(&source, v) })
	})
}

// Uses reports whether a Pod's volume has a part of the data of v, in either place.
func Uses(source *corev1.Volume, v inplace.Volume) bool {
	if claim := source.PersistentVolumeClaim; claim != nil {
		return claim.ClaimName == v.Claim
	}
	return source.HostPath != nil && inplace.Within(path.Clean(source.HostPath.Path), v.Path)
}
