package store

import (
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/placement"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/internal/project/inplace"
)

const hintNewerCLI = `apply the Compose file with skein 0.7.0 or later, which keeps the bind mounts where they are`

// placementAfter returns the ProjectPlacement of a write's namespace as it will be once the set is
// committed, or nil.
func (s *Store) placementAfter(w *write) (*placement.ProjectPlacement, error) {
	stored, err := object.PlacementOf(s.state(), w.Key.Namespace)
	if err != nil {
		return nil, err
	}

	for i := range w.batch.given {
		given, ok := w.batch.given[i].Object.(*placement.ProjectPlacement)
		if !ok || given.Namespace != w.Key.Namespace || w.by.can(changePodPolicy("")) != nil {
			continue
		}

		next := *given
		switch {
		case stored != nil:
			next.Status = stored.Status
		case w.batch.restore != nil:
			next.Status = w.batch.restore.placementStatus(w.Key.Namespace, given.Status)
		default:
			next.Status = given.Spec.InitialStatus()
		}
		return &next, nil
	}
	return stored, nil
}

// placementStatus returns the status with which a restore creates a namespace's placement.
func (r *restoreSet) placementStatus(namespace string, fallback inplace.Status) inplace.Status {
	for _, saved := range r.saved {
		if p, ok := saved.Original().(*placement.ProjectPlacement); ok && p.Namespace == namespace {
			return p.Status
		}
	}
	return fallback
}

// admitPlacement requires the right to grant host access in all namespaces. A placement grants it.
func (s *Store) admitPlacement(w *write) error {
	if err := w.by.can(changePodPolicy("")); err != nil {
		return err
	}
	if _, isPreview := s.state().Get(object.ProjectCopyKey(w.Key.Namespace)); isPreview {
		return errorf(Refused, "omit --in-place", "project %s is a preview, which must not use the files on a node%s", w.Key.Namespace, nothingChanged)
	}
	if w.before == nil && w.saved == nil {
		next := w.next.(*placement.ProjectPlacement)
		next.Status = next.Spec.InitialStatus()
	}
	if w.by.exempt(rulePolicies) {
		return nil
	}

	if w.before == nil {
		if err := s.checkNoCopiedProject(w.Key.Namespace); err != nil {
			return err
		}
	}
	return s.checkPathsAreLive(w)
}

// checkNoCopiedProject rejects a placement for a project that runs on copies of its local files.
func (s *Store) checkNoCopiedProject(namespace string) error {
	workloads, err := object.Workloads(s.state(), namespace)
	if err != nil {
		return err
	}

	for _, obj := range workloads {
		if lacksPlacement(obj) {
			return errorf(Refused,
				`omit --in-place, or first stop the project with "skein down", which keeps its volumes`,
				"project %s is running, and was not applied in place%s", namespace, nothingChanged)
		}
	}
	return nil
}

// lacksPlacement reports whether a workload belongs to a project, but was converted without a placement.
func lacksPlacement(obj object.Object) bool {
	template, _ := object.PodTemplateOf(obj)
	_, placed := placement.MountsOf(template)
	return !placed && release.InProject(obj.GetNamespace(), template.Meta.Labels)
}

// checkPathsAreLive rejects a new path whose data another project has moved into a claim.
func (s *Store) checkPathsAreLive(w *write) error {
	next := w.next.(*placement.ProjectPlacement)
	old, exists := w.old.(*placement.ProjectPlacement)
	others, err := object.PlacementsOn(s.state(), next.Spec.Node)
	if err != nil {
		return err
	}

	for _, entry := range next.Spec.Paths {
		if exists && old.Spec.Has(entry.Path) {
			continue
		}
		for _, other := range others {
			v, moved := inplace.Containing(slices.Concat(other.Status.Volumes, other.Status.Move.Held()), entry.Path)
			if moved && other.Namespace != next.Namespace {
				return errorf(Refused, `to share it, move it back with "`+inplace.ReturnCommand(other.Namespace, v.Path)+`"`,
					"the data of %s is in persistentvolumeclaim/%s of project %s%s", entry.Path, v.Claim, other.Namespace, nothingChanged)
			}
		}
	}
	return nil
}

// admitPlacementDeletion keeps a placement for as long as workloads depend on it. Without it, the next
// apply would start them on copies of the local files. It is also the only record of a renamed path.
func (s *Store) admitPlacementDeletion(w *write) error {
	if err := w.by.can(changePodPolicy("")); err != nil {
		return err
	}
	p, err := object.PlacementOf(s.state(), w.Key.Namespace)
	if err != nil {
		return err
	}
	if p != nil && p.Status.Move.Active() {
		return errorf(Refused, "try again when it has ended", "%s is running%s", p.Status.Move.Describe(), nothingChanged)
	}

	workloads, err := object.Workloads(s.state(), w.Key.Namespace)
	if err != nil {
		return err
	}
	for _, obj := range workloads {
		template, _ := object.PodTemplateOf(obj)
		if _, placed := placement.MountsOf(template); placed {
			return errorf(Refused, `first remove the project with "skein down -p `+w.Key.Namespace+`"`,
				"%s uses the placement%s", describeKey(object.KeyOf(obj)), nothingChanged)
		}
	}
	return nil
}

// checkPlacedMounts rejects a Pod template that would not find its data where the namespace's placement
// has it. It corrects a saved template instead, which may predate a move.
func (s *Store) checkPlacedMounts(w *write) error {
	isPodUpdate := w.Key.Kind == object.KindPod && w.before != nil // its volumes are immutable
	if !w.kind.Manifest || isPodUpdate {
		return nil
	}
	p, err := s.placementAfter(w)
	if p == nil {
		return err
	}

	template, _ := object.PodTemplateOf(w.next)
	if w.saved != nil {
		p.Apply(template)
	}
	if lacksPlacement(w.next) {
		return errorf(Refused, hintNewerCLI, "project %s runs in place on node %s, but %s/%s was not converted for that, "+
			"and could start on an empty or outdated copy of its data%s", p.Namespace, p.Spec.Node, singular(w.Key), w.Key.Name, nothingChanged)
	}

	for _, v := range template.Spec.Volumes {
		if v.HostPath == nil {
			continue
		}
		if stored, moved := p.Status.VolumeOf(v.HostPath.Path); moved {
			return errorf(Refused, "apply the Compose file again, or mount the claim", "%s/%s mounts %s, whose data is in persistentvolumeclaim/%s%s",
				singular(w.Key), w.Key.Name, v.HostPath.Path, stored.Claim, nothingChanged)
		}

		stored, incomplete := inplace.Below(p.Status.Volumes, v.HostPath.Path)
		if incomplete && w.saved == nil { // a restore continues, and the node refuses the mount
			return errorf(Refused, `first move that data back with "`+inplace.ReturnCommand(p.Namespace, stored.Path)+`"`,
				"%s/%s mounts %s, which lacks %s, because that data is in persistentvolumeclaim/%s%s",
				singular(w.Key), w.Key.Name, v.HostPath.Path, stored.Path, stored.Claim, nothingChanged)
		}
	}
	if !p.Matches(template) {
		return errorf(Refused, "apply the Compose file again", "the mounts or the node of %s/%s differ from the placement of project %s%s",
			singular(w.Key), w.Key.Name, p.Namespace, nothingChanged)
	}
	return nil
}

// checkPlacedClaim rejects a claim for a copy of local files, which an earlier CLI creates before the
// workloads. A claim that names its volume is being undeleted.
func (s *Store) checkPlacedClaim(w *write) error {
	claim := w.next.(*corev1.PersistentVolumeClaim)
	prefix, name, _ := strings.Cut(claim.Annotations[release.AnnotationSource], ":")
	isLocal := prefix == "dir" || prefix == "file"
	if w.before != nil || !isLocal || claim.Spec.VolumeName != "" {
		return nil
	}

	p, err := s.placementAfter(w)
	if p == nil {
		return err
	}
	if _, converted := p.Status.VolumeIn(w.Key.Name); converted {
		return nil
	}
	return errorf(Refused, hintNewerCLI, "project %s runs in place on node %s, but persistentvolumeclaim/%s would hold a copy of %s%s",
		p.Namespace, p.Spec.Node, w.Key.Name, name, nothingChanged)
}
