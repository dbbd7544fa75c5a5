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

// PersistentVolumeKind describes PersistentVolumes: those that the cluster makes for claims, and
// those that people write.
func PersistentVolumeKind() *kind.Kind {
	return kind.New(kind.Kind{
		Name: "PersistentVolume", APIVersion: "v1", Short: "pv", Manifest: true, Since: kind.FormatReleased + 1,
		Restore: kind.RestoreEarly, Deletion: kind.DeleteRefused, Writer: kind.RoleAdmin, Awaits: kind.No, OnDrain: kind.DrainNothing,
		Without: "Selectable PodTemplate Scale Index Health RestoreStatus Explain",
		Fields:  volumeRules,
	}, kind.Parts[corev1.PersistentVolume]{
		Columns: volumeColumns, Default: defaultVolume, Validate: validateVolume, Immutable: immutableVolume,
		Spec:   func(v *corev1.PersistentVolume) any { return &v.Spec },
		Status: keepVolume, NewIn: newInVolume,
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
	schema.Moot(schema.AcceptOnly("persistentVolumeReclaimPolicy", []string{"Retain", "Delete"}, "with Retain the data stays for the next claim of the same name, or until you empty it"), "Recycle"),
	schema.ClusterSets("claimRef.uid", "claimRef.resourceVersion", "claimRef.fieldPath"),
	schema.AcceptOnly("volumeMode", []string{"Filesystem"}, "volumes are directories; a program that wants a device of its node mounts a hostPath volume of type BlockDevice"),
	schema.Refuse("storage is what a volume has", "capacity.*"),
	schema.Refuse("write matchExpressions with the key "+corev1.LabelHostname, "nodeAffinity.required.nodeSelectorTerms.matchFields"),
	schema.Refuse("mount the disk on its node, and name the folder", "local.fsType"),
	schema.Refuse("remove it", "volumeAttributesClassName"),
	schema.Unservable("no node has a driver for it: "+hintNFS, remoteSources...),
	schema.Refuse("mount it on the nodes, and use hostPath; or "+hintNFS, "iscsi", "fc"),
}), slices.Concat(
	schema.Within("spec.csi.controllerPublishSecretRef", secretRef), schema.Within("spec.csi.nodeStageSecretRef", secretRef),
	schema.Within("spec.csi.nodePublishSecretRef", secretRef), schema.Within("spec.csi.controllerExpandSecretRef", secretRef),
	schema.Within("spec.csi.nodeExpandSecretRef", secretRef),
	[]schema.Rule{schema.ClusterSets("status", "metadata.finalizers")},
)...)

var secretRef = []schema.Rule{schema.Accept("name", "namespace")}

func defaultVolume(v *corev1.PersistentVolume) {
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
	switch size, given := s.Capacity[corev1.ResourceStorage]; {
	case !given:
		p.Hint("spec.capacity.storage", "write how much it holds, like 10Gi", "is missing")
	case size.Sign() <= 0:
		p.Add("spec.capacity.storage", "%s: want more than 0", size.String())
	}
	if len(s.AccessModes) == 0 {
		p.Hint("spec.accessModes", "write accessModes: [ReadWriteOnce]", "is missing")
	}
	for i, mode := range s.AccessModes {
		p.OneOf(schema.Indexed("spec.accessModes", i), string(mode), string(corev1.ReadWriteOnce), string(corev1.ReadWriteOncePod), string(corev1.ReadWriteMany), string(corev1.ReadOnlyMany))
	}
	switch s.PersistentVolumeReclaimPolicy {
	case corev1.PersistentVolumeReclaimRetain, corev1.PersistentVolumeReclaimDelete:
	default:
		p.Add("spec.persistentVolumeReclaimPolicy", "%q: want Retain or Delete", schema.Clip(string(s.PersistentVolumeReclaimPolicy)))
	}
	if s.StorageClassName != "" {
		p.Each("spec.storageClassName", s.StorageClassName, validation.IsDNS1123Subdomain(s.StorageClassName))
	}
	if ref := s.ClaimRef; ref != nil {
		p.Each("spec.claimRef.name", ref.Name, validation.IsDNS1123Subdomain(ref.Name))
		if ref.Kind != "" && ref.Kind != "PersistentVolumeClaim" {
			p.Add("spec.claimRef.kind", "%q: want PersistentVolumeClaim", schema.Clip(ref.Kind))
		}
	}
	validateSource(p, s)
	validateAffinity(p, s)
}

func validateSource(p *schema.Problems, s *corev1.PersistentVolumeSpec) {
	var given []string
	for name, is := range map[string]bool{"local": s.Local != nil, "hostPath": s.HostPath != nil, "nfs": s.NFS != nil, "csi": s.CSI != nil && Remote(s) == ""} {
		if is {
			given = append(given, name)
		}
	}
	if remote := Remote(s); remote != "" {
		given = append(given, remote)
	}
	if slices.Sort(given); len(given) != 1 {
		if len(given) == 0 {
			p.Hint("spec", hintNFS, "does not say where the data is")
		} else {
			p.Add("spec", "is %s at once: a volume is one of them", strings.Join(given, " and "))
		}
		return
	}
	switch {
	case s.Local != nil:
		podspec.ValidateFolder(p, s.Local.Path, "spec.local.path")
		if s.NodeAffinity == nil || s.NodeAffinity.Required == nil {
			p.Hint("spec.nodeAffinity", "name it by required.nodeSelectorTerms, with the key "+corev1.LabelHostname, "is missing: a local volume is on a node")
		}
	case s.HostPath != nil:
		podspec.ValidateFolder(p, s.HostPath.Path, "spec.hostPath.path")
		if t := *s.HostPath.Type; t != corev1.HostPathUnset && t != corev1.HostPathDirectory && t != corev1.HostPathDirectoryOrCreate {
			p.Add("spec.hostPath.type", "%q: want Directory or DirectoryOrCreate", schema.Clip(string(t)))
		}
	case s.NFS != nil:
		podspec.ValidateNFS(p, s.NFS, "spec.nfs")
	case s.CSI != nil && s.CSI.VolumeHandle == "":
		p.Add("spec.csi.volumeHandle", "is missing")
		return
	case Remote(s) != "":
		return // as the driver that it is for would mount it
	default:
		validateOwn(p, s)
	}
	if len(s.MountOptions) > 0 && s.NFS == nil {
		p.Hint("spec.mountOptions", "remove it", "is of nfs: anything else is mounted on its node already")
	}
}

// validateOwn checks a volume of the cluster's own: a person may give its data to another claim.
func validateOwn(p *schema.Problems, s *corev1.PersistentVolumeSpec) {
	if plain := (corev1.CSIPersistentVolumeSource{Driver: s.CSI.Driver, VolumeHandle: s.CSI.VolumeHandle}); !schema.SameJSON(plain, *s.CSI) {
		p.Hint("spec.csi", "remove all but these", "a volume of the cluster's own has a driver and a volumeHandle")
	}
	if s.ClaimRef == nil {
		p.Hint("spec.claimRef", "write the namespace and name of the claim that gets its data", "is missing")
	}
	if s.NodeAffinity == nil {
		p.Hint("spec.nodeAffinity", "name the node that has its data, with the key "+corev1.LabelHostname, "is missing")
	}
}

func validateAffinity(p *schema.Problems, s *corev1.PersistentVolumeSpec) {
	if s.NodeAffinity == nil {
		return
	}
	const at = "spec.nodeAffinity.required.nodeSelectorTerms"
	if s.NodeAffinity.Required == nil || len(s.NodeAffinity.Required.NodeSelectorTerms) == 0 {
		p.Add(at, "is missing")
		return
	}
	for i, term := range s.NodeAffinity.Required.NodeSelectorTerms {
		for j := range term.MatchExpressions {
			if _, err := requirement(&term.MatchExpressions[j]); err != nil {
				p.Add(schema.Indexed(schema.Indexed(at, i)+".matchExpressions", j), "%s", schema.Terse(err.Error()))
			}
		}
	}
}

// ByHand tells whether a person says where the data of a volume is, and not the cluster.
func ByHand(v *corev1.PersistentVolume) bool { return !IsOwnVolume(v) }

// keepVolume takes over what the cluster has written: the status, and what it added to a spec
// that says nothing of it.
func keepVolume(next, old *corev1.PersistentVolume) {
	next.Status = old.Status
	switch ref, was := next.Spec.ClaimRef, old.Spec.ClaimRef; {
	case was == nil:
	case ref == nil:
		next.Spec.ClaimRef = was.DeepCopy()
	case ref.Namespace == was.Namespace && ref.Name == was.Name:
		*ref = *was
	}
	if next.Spec.NodeAffinity == nil && samePlace(next, old) {
		next.Spec.NodeAffinity = old.Spec.NodeAffinity.DeepCopy()
	}
}

func samePlace(a, b *corev1.PersistentVolume) bool {
	return schema.SameJSON(a.Spec.PersistentVolumeSource, b.Spec.PersistentVolumeSource)
}

func immutableVolume(next, old *corev1.PersistentVolume, p *schema.Problems) {
	if old.Spec.ClaimRef == nil || old.Spec.ClaimRef.UID == "" {
		return // nobody has its data
	}
	claim := old.Spec.ClaimRef.Namespace + "/" + old.Spec.ClaimRef.Name
	if !samePlace(next, old) {
		p.Hint("spec", "make another volume; or delete the claim and this volume first: its files stay", "where the data is cannot be changed: persistentvolumeclaim %s has it", claim)
	}
	if ref := next.Spec.ClaimRef; old.Status.Phase == corev1.VolumeBound && (ref == nil || ref.Namespace != old.Spec.ClaimRef.Namespace || ref.Name != old.Spec.ClaimRef.Name) {
		p.Hint("spec.claimRef", "delete the claim first", "cannot be changed: persistentvolumeclaim %s has the data", claim)
	}
}
