package storage

import (
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/schema"
)

// PersistentVolumeKind describes PersistentVolumes, both dynamically provisioned and manually
// created.
func PersistentVolumeKind() *kind.Kind {
	return kind.New(kind.Kind{
		Name: "PersistentVolume", APIVersion: "v1", Short: "pv", Manifest: true,
		Restore: kind.RestoreEarly, Deletion: kind.DeleteRefused, Writer: kind.RoleAdmin, Awaits: kind.No, OnDrain: kind.DrainNothing,
		Without: "Selectable PodTemplate Scale Index Health RestoreStatus Explain",
		Fields:  volumeRules,
	}, kind.Parts[corev1.PersistentVolume]{
		Columns: volumeColumns, Default: defaultVolume, Validate: validateVolume, Immutable: immutableVolume,
		Spec:   func(v *corev1.PersistentVolume) any { return &v.Spec },
		Status: keepVolume,
	})
}

const hintNFS = "use nfs, local or hostPath"

var volumeRules = append(schema.Within("spec", []schema.Rule{
	schema.Accept(
		"capacity.storage", "accessModes", "storageClassName", "mountOptions",
		"local.path", "hostPath.path", "hostPath.type", "nfs.server", "nfs.path", "nfs.readOnly",
		"claimRef.apiVersion", "claimRef.kind", "claimRef.namespace", "claimRef.name",
		"nodeAffinity.required.nodeSelectorTerms.matchExpressions.key", "nodeAffinity.required.nodeSelectorTerms.matchExpressions.operator",
		"nodeAffinity.required.nodeSelectorTerms.matchExpressions.values",
		"csi.driver", "csi.volumeHandle", "csi.readOnly", "csi.fsType", "csi.volumeAttributes.*",
	),
	schema.IgnoreUnless("persistentVolumeReclaimPolicy", []string{"Retain", "Delete"}, "use Retain or Delete; Recycle keeps the data, as Retain does"),
	schema.ClusterSets("claimRef.uid", "claimRef.resourceVersion", "claimRef.fieldPath"),
	schema.AcceptOnly("volumeMode", []string{"Filesystem"}, "volumes are mounted as file systems; to use a node's block device, mount a hostPath volume of type BlockDevice"),
	schema.Refuse("set only capacity.storage", "capacity.*"),
	schema.Refuse("use matchExpressions with the key "+corev1.LabelHostname, "nodeAffinity.required.nodeSelectorTerms.matchFields"),
	schema.Ignore("the path must be a directory; mount the disk on its node first", "local.fsType"),
	schema.Ignore(podspec.HintVolumeAttributes, "volumeAttributesClassName"),
	schema.Unservable("no node has a driver for this volume type: "+hintNFS, remoteSources...),
	schema.Refuse("mount the device on the nodes and use hostPath, or "+hintNFS, "iscsi", "fc"),
}), slices.Concat(
	schema.Within("spec.csi.controllerPublishSecretRef", secretRef), schema.Within("spec.csi.nodeStageSecretRef", secretRef),
	schema.Within("spec.csi.nodePublishSecretRef", secretRef), schema.Within("spec.csi.controllerExpandSecretRef", secretRef),
	schema.Within("spec.csi.nodeExpandSecretRef", secretRef),
	[]schema.Rule{schema.ClusterSets("status")},
)...)

var secretRef = []schema.Rule{schema.Accept("name", "namespace")}

func defaultVolume(v *corev1.PersistentVolume) {
	dropDriverFinalizers(v)
	schema.SetDefault(&v.Spec.VolumeMode, corev1.PersistentVolumeFilesystem)
	if v.Spec.PersistentVolumeReclaimPolicy == "" {
		v.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimRetain
	}
	if v.Spec.HostPath != nil {
		schema.SetDefault(&v.Spec.HostPath.Type, corev1.HostPathUnset)
	}
	if ref := v.Spec.ClaimRef; ref != nil && ref.Namespace == "" {
		ref.Namespace = corev1.NamespaceDefault
	}
	if v.Status.Phase == "" {
		v.Status.Phase = corev1.VolumeAvailable
	}
}

func validateVolume(p *schema.Problems, v *corev1.PersistentVolume) {
	s := &v.Spec
	switch size, ok := s.Capacity[corev1.ResourceStorage]; {
	case !ok:
		p.Hint("spec.capacity.storage", "set the volume's size, such as 10Gi", "is required")
	case size.Sign() <= 0:
		p.Add("spec.capacity.storage", "%s: must be greater than 0", size.String())
	}
	if len(s.AccessModes) == 0 {
		p.Hint("spec.accessModes", "set accessModes: [ReadWriteOnce]", "is required")
	}
	for i, mode := range s.AccessModes {
		p.OneOf(schema.Indexed("spec.accessModes", i), string(mode), string(corev1.ReadWriteOnce), string(corev1.ReadWriteOncePod), string(corev1.ReadWriteMany), string(corev1.ReadOnlyMany))
	}
	switch s.PersistentVolumeReclaimPolicy {
	case corev1.PersistentVolumeReclaimRetain, corev1.PersistentVolumeReclaimDelete, corev1.PersistentVolumeReclaimRecycle:
	default:
		p.Add("spec.persistentVolumeReclaimPolicy", "%q: must be Retain or Delete", schema.Clip(string(s.PersistentVolumeReclaimPolicy)))
	}
	if s.StorageClassName != "" {
		p.Each("spec.storageClassName", s.StorageClassName, validation.IsDNS1123Subdomain(s.StorageClassName))
	}
	if ref := s.ClaimRef; ref != nil {
		p.Each("spec.claimRef.name", ref.Name, validation.IsDNS1123Subdomain(ref.Name))
		if ref.Kind != "" && ref.Kind != "PersistentVolumeClaim" {
			p.Add("spec.claimRef.kind", "%q: must be PersistentVolumeClaim", schema.Clip(ref.Kind))
		}
	}
	validateSource(p, s)
	validateAffinity(p, s)
}

func validateSource(p *schema.Problems, s *corev1.PersistentVolumeSpec) {
	var sources []string
	for name, set := range map[string]bool{"local": s.Local != nil, "hostPath": s.HostPath != nil, "nfs": s.NFS != nil, "csi": s.CSI != nil && Remote(s) == ""} {
		if set {
			sources = append(sources, name)
		}
	}
	if remote := Remote(s); remote != "" {
		sources = append(sources, remote)
	}

	slices.Sort(sources)
	if len(sources) != 1 {
		if len(sources) == 0 {
			p.Hint("spec", hintNFS, "must specify a volume source")
		} else {
			p.Add("spec", "sets %s, but a volume can have only one source", strings.Join(sources, " and "))
		}
		return
	}
	switch {
	case s.Local != nil:
		podspec.ValidateHostDir(p, s.Local.Path, "spec.local.path")
		if s.NodeAffinity == nil || s.NodeAffinity.Required == nil {
			p.Hint("spec.nodeAffinity", "select the node in required.nodeSelectorTerms with the key "+corev1.LabelHostname, "is required for a local volume")
		}
	case s.HostPath != nil:
		podspec.ValidateHostDir(p, s.HostPath.Path, "spec.hostPath.path")
		if t := *s.HostPath.Type; t != corev1.HostPathUnset && t != corev1.HostPathDirectory && t != corev1.HostPathDirectoryOrCreate {
			p.Add("spec.hostPath.type", "%q: must be Directory or DirectoryOrCreate", schema.Clip(string(t)))
		}
	case s.NFS != nil:
		podspec.ValidateNFS(p, s.NFS, "spec.nfs")
	case s.CSI != nil && s.CSI.VolumeHandle == "":
		p.Add("spec.csi.volumeHandle", "is required")
		return
	case Remote(s) != "":
		return // the remaining fields are for its driver
	default:
		validateManaged(p, s)
	}
	if len(s.MountOptions) > 0 && s.NFS == nil {
		p.Hint("spec.mountOptions", "remove it", "is only valid for nfs; other volumes are already mounted on their node")
	}
}

// validateManaged validates a volume that skein manages. A user may apply such a volume to give its
// data to another claim.
func validateManaged(p *schema.Problems, s *corev1.PersistentVolumeSpec) {
	if plain := (corev1.CSIPersistentVolumeSource{Driver: s.CSI.Driver, VolumeHandle: s.CSI.VolumeHandle}); !schema.SameJSON(plain, *s.CSI) {
		p.Hint("spec.csi", "remove the other fields", "a volume that skein manages can only set driver and volumeHandle")
	}
	if s.ClaimRef == nil {
		p.Hint("spec.claimRef", "set the namespace and name of the claim that should get the data", "is required")
	}
	if s.NodeAffinity == nil {
		p.Hint("spec.nodeAffinity", "select the node that has the data, using the key "+corev1.LabelHostname, "is required")
	}
}

func validateAffinity(p *schema.Problems, s *corev1.PersistentVolumeSpec) {
	if s.NodeAffinity == nil {
		return
	}
	const path = "spec.nodeAffinity.required.nodeSelectorTerms"
	if s.NodeAffinity.Required == nil || len(s.NodeAffinity.Required.NodeSelectorTerms) == 0 {
		p.Add(path, "is required")
		return
	}
	for i, term := range s.NodeAffinity.Required.NodeSelectorTerms {
		for j := range term.MatchExpressions {
			if _, err := requirement(&term.MatchExpressions[j]); err != nil {
				p.Add(schema.Indexed(schema.Indexed(path, i)+".matchExpressions", j), "%s", schema.Terse(err.Error()))
			}
		}
	}
}

// IsManual reports whether a user, rather than the cluster, chose the location of a volume's data.
func IsManual(v *corev1.PersistentVolume) bool { return !IsManaged(v) }

// keepVolume copies what the cluster wrote from old to next: the status, and spec fields that next
// omits.
func keepVolume(next, old *corev1.PersistentVolume) {
	next.Status = old.Status
	switch ref, oldRef := next.Spec.ClaimRef, old.Spec.ClaimRef; {
	case oldRef == nil:
	case ref == nil:
		next.Spec.ClaimRef = oldRef.DeepCopy()
	case ref.Namespace == oldRef.Namespace && ref.Name == oldRef.Name:
		*ref = *oldRef
	}
	if next.Spec.NodeAffinity == nil && sameSource(next, old) {
		next.Spec.NodeAffinity = old.Spec.NodeAffinity.DeepCopy()
	}
}

func sameSource(a, b *corev1.PersistentVolume) bool {
	return schema.SameJSON(a.Spec.PersistentVolumeSource, b.Spec.PersistentVolumeSource)
}

func immutableVolume(next, old *corev1.PersistentVolume, p *schema.Problems) {
	if old.Spec.ClaimRef == nil || old.Spec.ClaimRef.UID == "" {
		return // never bound
	}
	claim := old.Spec.ClaimRef.Namespace + "/" + old.Spec.ClaimRef.Name
	if !sameSource(next, old) {
		p.Hint("spec", "create another volume, or delete the claim and this volume first; the files are kept", "the volume source cannot be changed while persistentvolumeclaim %s uses it", claim)
	}
	if ref := next.Spec.ClaimRef; old.Status.Phase == corev1.VolumeBound && (ref == nil || ref.Namespace != old.Spec.ClaimRef.Namespace || ref.Name != old.Spec.ClaimRef.Name) {
		p.Hint("spec.claimRef", "delete the claim first", "cannot be changed while bound to persistentvolumeclaim %s", claim)
	}
}
