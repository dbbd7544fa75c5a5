package projects

import (
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/placement"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/store/internal/describe"
	"github.com/skein-dev/skein/agent/store/internal/reject"
	"github.com/skein-dev/skein/agent/store/internal/request"
	"github.com/skein-dev/skein/internal/project/inplace"
)

const hintNewerCLI = `apply the Compose file with skein 0.7.0 or later, which keeps the bind mounts where they are`

// PlacementAfter returns the ProjectPlacement of a write's namespace as it will be once the set is
// committed, or nil.
func (ru *Rules) PlacementAfter(w *request.Write) (*placement.ProjectPlacement, error) {
	stored, err := object.PlacementOf(ru.Rows(), w.Key.Namespace)
	if err != nil {
		return nil, err
	}

	for i := range w.Set.Given {
		given, ok := w.Set.Given[i].Object.(*placement.ProjectPlacement)
		if !ok || given.Namespace != w.Key.Namespace || w.By.Check(request.ChangePodPolicy("")) != nil {
			continue
		}

		next := *given
		switch {
		case stored != nil:
			next.Status = stored.Status
		case w.Set.Restore != nil:
			next.Status = placementStatus(w.Set.Restore, w.Key.Namespace, given.Status)
		default:
			next.Status = given.Spec.InitialStatus()
		}
		return &next, nil
	}
	return stored, nil
}

// placementStatus returns the status with which a restore creates a namespace's placement.
func placementStatus(r *request.RestoreSet, namespace string, fallback inplace.Status) inplace.Status {
	for _, saved := range r.Saved {
		if p, ok := saved.Original().(*placement.ProjectPlacement); ok && p.Namespace == namespace {
			return p.Status
		}
	}
	return fallback
}

// AdmitPlacement requires the right to grant host access in all namespaces. A placement grants it.
func (ru *Rules) AdmitPlacement(w *request.Write) error {
	if err := w.By.Check(request.ChangePodPolicy("")); err != nil {
		return err
	}
	if _, isPreview := ru.Rows().Get(object.ProjectCopyKey(w.Key.Namespace)); isPreview {
		return reject.Errorf(reject.Refused, "omit --in-place", "project %s is a preview, which must not use the files on a node%s", w.Key.Namespace, reject.NothingChanged)
	}
	if w.Before == nil && w.Saved == nil {
		next := w.Next.(*placement.ProjectPlacement)
		next.Status = next.Spec.InitialStatus()
	}
	if w.By.Exempt(request.RulePolicies) {
		return nil
	}

	if w.Before == nil {
		if err := ru.checkNoCopiedProject(w.Key.Namespace); err != nil {
			return err
		}
	}
	return ru.checkPathsAreLive(w)
}

// checkNoCopiedProject rejects a placement for a project that runs on copies of its local files.
func (ru *Rules) checkNoCopiedProject(namespace string) error {
	workloads, err := object.Workloads(ru.Rows(), namespace)
	if err != nil {
		return err
	}

	for _, obj := range workloads {
		if lacksPlacement(obj) {
			return reject.Errorf(reject.Refused,
				`omit --in-place, or first stop the project with "skein down", which keeps its volumes`,
				"project %s is running, and was not applied in place%s", namespace, reject.NothingChanged)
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
func (ru *Rules) checkPathsAreLive(w *request.Write) error {
	next := w.Next.(*placement.ProjectPlacement)
	old, exists := w.Old.(*placement.ProjectPlacement)
	others, err := object.PlacementsOn(ru.Rows(), next.Spec.Node)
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
				return reject.Errorf(reject.Refused, `to share it, move it back with "`+inplace.ReturnCommand(other.Namespace, v.Path)+`"`,
					"the data of %s is in persistentvolumeclaim/%s of project %s%s", entry.Path, v.Claim, other.Namespace, reject.NothingChanged)
			}
		}
	}
	return nil
}

// AdmitPlacementDeletion keeps a placement for as long as workloads depend on it. Without it, the next
// apply would start them on copies of the local files. It is also the only record of a renamed path.
func (ru *Rules) AdmitPlacementDeletion(w *request.Write) error {
	if err := w.By.Check(request.ChangePodPolicy("")); err != nil {
		return err
	}
	p, err := object.PlacementOf(ru.Rows(), w.Key.Namespace)
	if err != nil {
		return err
	}
	if p != nil && p.Status.Move.Active() {
		return reject.Errorf(reject.Refused, "try again when it has ended", "%s is running%s", p.Status.Move.Describe(), reject.NothingChanged)
	}

	workloads, err := object.Workloads(ru.Rows(), w.Key.Namespace)
	if err != nil {
		return err
	}
	for _, obj := range workloads {
		template, _ := object.PodTemplateOf(obj)
		if _, placed := placement.MountsOf(template); placed {
			return reject.Errorf(reject.Refused, `first remove the project with "skein down -p `+w.Key.Namespace+`"`,
				"%s uses the placement%s", describe.Key(object.KeyOf(obj)), reject.NothingChanged)
		}
	}
	return nil
}

// CheckPlacedMounts rejects a Pod template that would not find its data where the namespace's placement
// has it. It corrects a saved template instead, which may predate a move.
func (ru *Rules) CheckPlacedMounts(w *request.Write) error {
	isPodUpdate := w.Key.Kind == object.KindPod && w.Before != nil // its volumes are immutable
	if !w.Kind.Manifest || isPodUpdate {
		return nil
	}
	p, err := ru.PlacementAfter(w)
	if p == nil {
		return err
	}

	template, _ := object.PodTemplateOf(w.Next)
	if w.Saved != nil {
		p.Apply(template)
	}
	if lacksPlacement(w.Next) {
		return reject.Errorf(reject.Refused, hintNewerCLI, "project %s runs in place on node %s, but %s/%s was not converted for that, "+
			"and could start on an empty or outdated copy of its data%s", p.Namespace, p.Spec.Node, describe.Singular(w.Key), w.Key.Name, reject.NothingChanged)
	}

	for _, v := range template.Spec.Volumes {
		if v.HostPath == nil {
			continue
		}
		if stored, moved := p.Status.VolumeOf(v.HostPath.Path); moved {
			return reject.Errorf(reject.Refused, "apply the Compose file again, or mount the claim", "%s/%s mounts %s, whose data is in persistentvolumeclaim/%s%s",
				describe.Singular(w.Key), w.Key.Name, v.HostPath.Path, stored.Claim, reject.NothingChanged)
		}

		stored, incomplete := inplace.Below(p.Status.Volumes, v.HostPath.Path)
		if incomplete && w.Saved == nil { // a restore continues, and the node refuses the mount
			return reject.Errorf(reject.Refused, `first move that data back with "`+inplace.ReturnCommand(p.Namespace, stored.Path)+`"`,
				"%s/%s mounts %s, which lacks %s, because that data is in persistentvolumeclaim/%s%s",
				describe.Singular(w.Key), w.Key.Name, v.HostPath.Path, stored.Path, stored.Claim, reject.NothingChanged)
		}
	}
	if !p.Matches(template) {
		return reject.Errorf(reject.Refused, "apply the Compose file again", "the mounts or the node of %s/%s differ from the placement of project %s%s",
			describe.Singular(w.Key), w.Key.Name, p.Namespace, reject.NothingChanged)
	}
	return nil
}

// CheckPlacedClaim rejects a claim for a copy of local files, which an earlier CLI creates before the
// workloads. A claim that names its volume is being undeleted.
func (ru *Rules) CheckPlacedClaim(w *request.Write) error {
	claim := w.Next.(*corev1.PersistentVolumeClaim)
	prefix, name, _ := strings.Cut(claim.Annotations[release.AnnotationSource], ":")
	isLocal := prefix == "dir" || prefix == "file"
	if w.Before != nil || !isLocal || claim.Spec.VolumeName != "" {
		return nil
	}

	p, err := ru.PlacementAfter(w)
	if p == nil {
		return err
	}
	if _, converted := p.Status.VolumeIn(w.Key.Name); converted {
		return nil
	}
	return reject.Errorf(reject.Refused, hintNewerCLI, "project %s runs in place on node %s, but persistentvolumeclaim/%s would hold a copy of %s%s",
		p.Namespace, p.Spec.Node, w.Key.Name, name, reject.NothingChanged)
}
