package volumeops

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/apps"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/placement"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/object/schema"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/store/internal/lookup"
	"github.com/skein-dev/skein/agent/store/internal/reject"
	"github.com/skein-dev/skein/agent/store/internal/request"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/storage/volumename"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// An Adoption binds a claim to a volume that is on a node's disk, but has no PersistentVolume.
type Adoption struct {
	Namespace, Claim string
	// Running has the digests that last started in the namespace, by reference.
	Running map[string]string

	ID, Node  string
	Name      volumename.Name // the zero value if the volume has none; it is untrusted input
	Ownership storage.Ownership
	Mirror    *storage.MirrorState // nil for a directory
}

// An AdoptionResult reports the effects of an Adoption.
type AdoptionResult struct {
	Replaced string            // the claim's previous volume, which is retained like that of a deleted claim
	Path     string            // the path of a project in place that the claim now replaces
	Pinned   map[string]string // the digests for which the project is held until its next apply
}

// annotationAdopted is "true" on a PersistentVolume that an adoption has created.
const annotationAdopted = "volume.skein.dev/adopted"

// adoptedSize is the size of a claim for a volume without a name, like that of a Compose volume.
const adoptedSize = 10 << 30

// AdoptVolume carries out an adoption in one transaction. It creates the claim if necessary.
func (m *Manager) AdoptVolume(ctx context.Context, a Adoption) (out AdoptionResult, err error) {
	err = m.cfg.Path.Transact(ctx, func() ([]*logv1.Op, error) {
		out = AdoptionResult{}
		return m.adoptionOps(a, &out)
	})
	return out, err
}

func (m *Manager) adoptionOps(a Adoption, out *AdoptionResult) ([]*logv1.Op, error) {
	if err := m.checkAdoption(a); err != nil {
		return nil, err
	}
	claim, claimVersion, err := m.adoptingClaim(a)
	if err != nil {
		return nil, err
	}
	replaced, err := m.boundVolume(a.Namespace, a.Claim)
	if err != nil {
		return nil, err
	}
	if replaced != nil && a.Name.Deleted {
		return nil, reject.Errorf(reject.Refused, fmt.Sprintf(`to return to the older data, and keep the current data for only seven days, run "skein volume rm %s -n %s" first`, a.Claim, a.Namespace),
			"volume %s had been deleted or replaced, and persistentvolumeclaim %q has another volume; nothing was changed", a.ID, a.Claim)
	}
	if replaced != nil {
		out.Replaced = replaced.Name
	}

	pv, err := m.adoptedVolume(a, claim)
	if err != nil {
		return nil, err
	}
	storage.BindClaim(claim, pv)

	volumeState, err := object.VolumeStateOf(m.cfg.Rows(), pv)
	if err != nil {
		return nil, err
	}
	volumeState.Mirror = a.Mirror
	if out.Replaced != "" { // a migration that ran on that volume has not run on this one
		volumeState.DataReplaced = m.cfg.Now().UTC()
	}

	ops, err := object.PutVolumeState(m.cfg.Rows(), pv, volumeState)
	if err != nil {
		return nil, err
	}
	putClaim, err := object.Put(claim, claimVersion)
	if err != nil {
		return nil, err
	}
	ops = append(ops, putClaim)

	if IsAdopted(replaced) { // the user may have confused the two, so it must not expire
		replaced.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimRetain
		retain, err := object.Put(replaced, object.Version(replaced))
		if err != nil {
			return nil, err
		}
		ops = append(ops, retain)
	}

	placed, err := m.placeAdopted(a, out)
	if err != nil {
		return nil, err
	}
	ops = append(ops, placed...)

	if out.Path == "" && !m.needsPins(a) {
		return ops, nil
	}
	out.Pinned = a.Name.Ran.Digests()
	hold, err := object.HoldProject(m.cfg.Rows(), a.Namespace, out.Pinned, "its data was adopted from a disk", m.cfg.Now())
	return append(ops, hold...), err
}

// placeAdopted returns the operation that makes a project in place mount the claim instead of the path that
// its volume had replaced, if there is one.
func (m *Manager) placeAdopted(a Adoption, out *AdoptionResult) ([]*logv1.Op, error) {
	p, err := object.PlacementOf(m.cfg.Rows(), a.Namespace)
	if p == nil || a.Name.Deleted {
		return nil, err
	}
	v, ok := p.Recoverable(a.Claim, a.Name.Source)
	if !ok {
		return nil, nil
	}

	out.Path = v.Path
	p.Status.Volumes = append(p.Status.Volumes, v)
	op, err := object.Put(p, object.Version(p))
	return []*logv1.Op{op}, err
}

// boundVolume returns the volume of a claim, or nil if the claim does not exist or has none.
func (m *Manager) boundVolume(namespace, name string) (*corev1.PersistentVolume, error) {
	row, exists := m.cfg.Rows().Get(state.Key{Kind: object.KindPersistentVolumeClaim, Namespace: namespace, Name: name})
	if !exists {
		return nil, nil
	}
	claim, err := object.Decode[corev1.PersistentVolumeClaim](row)
	if err != nil || !lookup.HasVolume(m.cfg.Rows(), claim) {
		return nil, err
	}

	row, exists = m.cfg.Rows().Get(state.Key{Kind: object.KindPersistentVolume, Name: claim.Spec.VolumeName})
	if !exists {
		return nil, nil
	}
	return object.Decode[corev1.PersistentVolume](row)
}

// IsAdopted reports whether an adoption has created a volume. pv may be nil.
func IsAdopted(pv *corev1.PersistentVolume) bool {
	return pv != nil && pv.Annotations[annotationAdopted] != ""
}

// IsSuperseded reports whether the claim of an unknown volume has better data: an adopted volume, or any
// other if this one had been deleted. all lists the unknown volumes.
func (m *Manager) IsSuperseded(v *skeinv1.UnknownVolume, all []*skeinv1.UnknownVolume) bool {
	bound, _ := m.boundVolume(v.GetNamespace(), v.GetClaim()) // the volume controllers report errors
	if !v.GetDeleted() {
		return IsAdopted(bound)
	}

	return bound != nil || slices.ContainsFunc(all, func(other *skeinv1.UnknownVolume) bool {
		return other.GetNamespace() == v.GetNamespace() && other.GetClaim() == v.GetClaim() && !other.GetDeleted()
	})
}

func (m *Manager) checkAdoption(a Adoption) error {
	if _, exists := m.cfg.Rows().Get(state.Key{Kind: object.KindPersistentVolume, Name: a.ID}); exists {
		return reject.Errorf(reject.Refused, "", "the cluster already has volume %s; nothing was changed", a.ID)
	}
	if err := lookup.CheckNamespace(m.cfg.Rows(), a.Namespace, nil); err != nil {
		return err
	}
	if err := m.checkReplaceable(a.Namespace, a.Claim); err != nil {
		return err
	}

	for _, row := range m.cfg.Rows().List(object.KindPod, a.Namespace, "") {
		pod, err := object.Decode[corev1.Pod](row)
		if err != nil {
			return err
		}
		if pod.Spec.NodeName == "" || core.PodFinished(pod) || !slices.Contains(core.Claims(pod), a.Claim) {
			continue
		}

		stop := `scale its workload to 0 replicas with "skein scale"`
		if pod.Labels[release.LabelProject] == a.Namespace {
			stop = `stop the project with "skein down -p ` + a.Namespace + `"`
		}
		return reject.Errorf(reject.Refused, stop+", and run this command again; the claim's present data is then set aside",
			"persistentvolumeclaim %q has another volume, which pod/%s uses; nothing was changed", a.Claim, pod.Name)
	}
	return nil
}

// adoptingClaim returns the claim to bind and its version, which is 0 for a new claim.
func (m *Manager) adoptingClaim(a Adoption) (*corev1.PersistentVolumeClaim, uint64, error) {
	if row, exists := m.cfg.Rows().Get(state.Key{Kind: object.KindPersistentVolumeClaim, Namespace: a.Namespace, Name: a.Claim}); exists {
		claim, err := object.Decode[corev1.PersistentVolumeClaim](row)
		if err != nil {
			return nil, 0, err
		}

		// An apply may have created the claim, and not yet have recorded its local files.
		for key, value := range a.Name.Annotations {
			if claim.Annotations[key] == "" && claim.Annotations[release.AnnotationSource] == a.Name.Source {
				metav1.SetMetaDataAnnotation(&claim.ObjectMeta, key, value)
			}
		}
		return claim, row.Version, nil
	}

	claim := claimFromName(a)
	claim.UID = types.UID(m.cfg.UID())
	claim.Generation = 1
	claim.CreationTimestamp = metav1.Time{Time: m.cfg.Now()}.Rfc3339Copy()

	var problems schema.Problems
	object.Default(claim)
	object.Validate(claim, &problems)
	if len(problems.List) > 0 {
		return nil, 0, reject.Errorf(reject.Invalid, "create the claim first, and run the command again",
			"cannot create a valid persistentvolumeclaim %.300q for volume %s; nothing was changed", a.Claim, a.ID)
	}
	return claim, 0, nil
}

// claimFromName returns the claim that the name of an adopted volume describes.
func claimFromName(a Adoption) *corev1.PersistentVolumeClaim {
	claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Namespace: a.Namespace, Name: a.Claim, Annotations: maps.Clone(a.Name.Annotations)}}
	if a.Name.Source != "" {
		metav1.SetMetaDataAnnotation(&claim.ObjectMeta, release.AnnotationSource, a.Name.Source)
		claim.Labels = map[string]string{release.LabelProject: a.Namespace, release.LabelComponent: "data"}
	}
	if a.Name.StorageClass != "" {
		claim.Spec.StorageClassName = &a.Name.StorageClass
	}

	for _, mode := range a.Name.AccessModes {
		claim.Spec.AccessModes = append(claim.Spec.AccessModes, corev1.PersistentVolumeAccessMode(mode))
	}
	if len(claim.Spec.AccessModes) == 0 {
		claim.Spec.AccessModes = []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce}
	}

	size, err := resource.ParseQuantity(a.Name.Size)
	if err != nil {
		size = *resource.NewQuantity(adoptedSize, resource.BinarySI)
		if a.Mirror != nil && a.Mirror.Size < adoptedSize {
			size = *resource.NewQuantity(a.Mirror.Size, resource.BinarySI)
		}
		metav1.SetMetaDataAnnotation(&claim.ObjectMeta, storage.AnnotationDefaultSize, size.String())
	}
	claim.Spec.Resources.Requests = corev1.ResourceList{corev1.ResourceStorage: size}
	return claim
}

// adoptedVolume returns the PersistentVolume of an adoption.
func (m *Manager) adoptedVolume(a Adoption, claim *corev1.PersistentVolumeClaim) (*corev1.PersistentVolume, error) {
	inventory, err := lookup.StorageInventory(m.cfg.Rows(), nil)
	if err != nil {
		return nil, err
	}

	pv := m.restoredVolume(claim, a.ID, a.Node)
	if class := inventory.Classes[inventory.ClassOf(claim)]; class != nil && class.ReclaimPolicy != nil {
		pv.Spec.PersistentVolumeReclaimPolicy = *class.ReclaimPolicy
	}

	// A block device cannot shrink.
	ownership := a.Ownership
	exceedsClaim := a.Mirror != nil && a.Mirror.Size > storage.MirrorSizeFor(pv.Spec.Capacity.Storage().Value())
	switch {
	case exceedsClaim && ownership.Thin:
		ownership.DeviceSize = a.Mirror.Size
	case exceedsClaim:
		pv.Spec.Capacity = corev1.ResourceList{corev1.ResourceStorage: *resource.NewQuantity(a.Mirror.Size, resource.BinarySI)}
	}
	storage.SetOwnership(pv, ownership)
	metav1.SetMetaDataAnnotation(&pv.ObjectMeta, annotationAdopted, "true")
	return pv, nil
}

// needsPins reports whether a project could start on the adopted data with other images than last ran on
// it. A project that runs the same images is left running.
func (m *Manager) needsPins(a Adoption) bool {
	digests := a.Name.Ran.Digests()
	for reference, digest := range digests {
		if running := a.Running[reference]; running != "" && running != digest {
			return true
		}
	}

	pods := m.cfg.Rows().List(object.KindPod, a.Namespace, object.LabelIndex(release.LabelProject, a.Namespace))
	return len(digests) > 0 && len(pods) == 0
}

// WarnUnknownVolumes warns if a node has earlier data of a claim, which the claim does not get. It
// refuses the claim of a held project, whose other volumes would no longer match it.
func (m *Manager) WarnUnknownVolumes(all *request.Set, i int) ([]string, error) {
	if m.cfg.UnknownVolumes == nil {
		return nil, nil
	}

	obj := all.Out.Objects[i]
	var warnings []string
	unknown := m.cfg.UnknownVolumes()
	for _, v := range unknown {
		claim := claimForUnknown(obj, v)
		if claim == "" || v.GetDeleted() || v.GetProblem() != "" || m.IsSuperseded(v, unknown) {
			continue
		}

		history, err := object.ReadHistory(m.cfg.Rows(), object.ProjectHistoryKey(v.GetNamespace()))
		if err != nil {
			return nil, err
		}
		_, isPlacement := obj.(*placement.ProjectPlacement)
		ofProject := isPlacement || obj.GetAnnotations()[release.AnnotationSource] != ""
		if history.Hold != nil && ofProject {
			hint := fmt.Sprintf(`run "skein volume undelete %s -n %s --volume %s"; to start without that data, move %q on node %s elsewhere`,
				claim, v.GetNamespace(), v.GetVolume(), v.GetPath(), v.GetNode())
			return nil, reject.Errorf(reject.Refused, hint, "project %s would start without the data of persistentvolumeclaim %q, which has not been adopted", v.GetNamespace(), claim)
		}

		warnings = append(warnings, fmt.Sprintf("persistentvolumeclaim/%s does not get its earlier data, which is on node %s but unknown to the cluster; "+
			`to use that data, stop the claim's Pods and run "skein volume undelete %[1]s -n %[3]s --volume %[4]s"`,
			claim, v.GetNode(), v.GetNamespace(), v.GetVolume()))
	}
	return warnings, nil
}

// claimForUnknown returns the claim of obj that stands for the same data as an unknown volume, or "".
func claimForUnknown(obj object.Object, v *skeinv1.UnknownVolume) string {
	if obj.GetNamespace() != v.GetNamespace() {
		return ""
	}

	switch obj := obj.(type) {
	case *corev1.PersistentVolumeClaim:
		// Older releases gave a claim another name for the same source.
		sameSource := v.GetSource() != "" && obj.Annotations[release.AnnotationSource] == v.GetSource()
		isAnonymous := strings.HasPrefix(v.GetSource(), "anonymous:") // all replicas of a service have that source
		if obj.Name == v.GetClaim() || sameSource && !isAnonymous {
			return obj.Name
		}
	case *placement.ProjectPlacement:
		if _, ok := obj.Recoverable(v.GetClaim(), v.GetSource()); ok {
			return v.GetClaim()
		}
	case *appsv1.StatefulSet:
		if _, owned := apps.OrdinalOfClaim(obj, v.GetClaim()); owned {
			return v.GetClaim()
		}
	}
	return ""
}
