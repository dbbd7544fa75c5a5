package podspec

import (
	"path"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/skein-dev/skein/agent/object/schema"
)

// HintVolumeAttributes explains why volumeAttributesClassName is ignored.
const HintVolumeAttributes = "volumes have no adjustable attributes"

// ClaimFields are the field rules for a claim spec, including those in StatefulSet and Pod
// templates.
var ClaimFields = append(schema.LabelSelectorRules("selector"), []schema.Rule{
	schema.Accept("accessModes", "storageClassName", "volumeName", "resources.requests.storage"),
	schema.AcceptOnly("volumeMode", []string{"Filesystem"}, "volumes are mounted as file systems; to use a node's block device, mount a hostPath volume of type BlockDevice"),
	schema.Refuse("a claim can only request storage", "resources.requests.*"),
	schema.Ignore("a claim's size is set by resources.requests.storage", "resources.limits"),
	schema.NotYetSupported("for now, copy the data with a Pod that mounts both claims", "dataSource", "dataSourceRef"),
	schema.Ignore(HintVolumeAttributes, "volumeAttributesClassName"),
}...)

// templateFields are the field rules for the claim template of an ephemeral volume.
var templateFields = slices.Concat(schema.Within("spec", ClaimFields), schema.Within("metadata", []schema.Rule{
	schema.Accept("labels", "annotations"),
	schema.ClusterSets("creationTimestamp"),
	schema.Refuse("remove it; the claim is always named after its Pod and volume (POD-VOLUME)", "name", "generateName", "namespace"),
	schema.Refuse("a template supports only labels and annotations", "selfLink", "uid", "resourceVersion", "generation", "deletionTimestamp",
		"deletionGracePeriodSeconds", "ownerReferences", "finalizers", "managedFields"),
}))

// DefaultClaimSpec sets the unset fields of a claim spec to their defaults.
func DefaultClaimSpec(s *corev1.PersistentVolumeClaimSpec) {
	schema.SetDefault(&s.VolumeMode, corev1.PersistentVolumeFilesystem)
}

// ValidateClaimSpec validates a claim spec at path.
func ValidateClaimSpec(p *schema.Problems, s *corev1.PersistentVolumeClaimSpec, path string) {
	if len(s.AccessModes) == 0 {
		p.Hint(path+".accessModes", "set accessModes: [ReadWriteOnce]", "is required")
	}
	for i, mode := range s.AccessModes {
		at := schema.Indexed(path+".accessModes", i)
		switch mode {
		case corev1.ReadWriteOnce:
		case corev1.ReadWriteOncePod:
			if len(s.AccessModes) > 1 {
				p.Add(at, "ReadWriteOncePod cannot be combined with other modes")
			}
		case corev1.ReadWriteMany, corev1.ReadOnlyMany: // a shared volume is looked up when the claim is created
		default:
			p.Add(at, "%q: must be ReadWriteOnce, ReadWriteOncePod, ReadWriteMany or ReadOnlyMany", schema.Clip(string(mode)))
		}
	}
	switch size, ok := s.Resources.Requests[corev1.ResourceStorage]; {
	case !ok:
		p.Hint(path+".resources.requests.storage", "set the maximum size of the data, such as 10Gi", "is required")
	case size.Sign() <= 0:
		p.Add(path+".resources.requests.storage", "%s: must be greater than 0", size.String())
	}
	p.LabelSelector(s.Selector, path+".selector")
	if s.VolumeName != "" {
		p.Each(path+".volumeName", s.VolumeName, validation.IsDNS1123Subdomain(s.VolumeName))
	}
	if s.StorageClassName != nil && *s.StorageClassName != "" {
		p.Each(path+".storageClassName", *s.StorageClassName, validation.IsDNS1123Subdomain(*s.StorageClassName))
	}
}

// ValidateNFS validates an NFS volume source.
func ValidateNFS(p *schema.Problems, s *corev1.NFSVolumeSource, at string) {
	if s.Server == "" || strings.ContainsAny(s.Server, "/, \x00") {
		p.Add(at+".server", "%q: must be a server name or address", schema.Clip(s.Server))
	}
	ValidateHostDir(p, s.Path, at+".path")
}

// ValidateHostDir validates the path of a directory outside the container.
func ValidateHostDir(p *schema.Problems, name, at string) {
	switch {
	case name == "":
		p.Add(at, "is required")
	case !path.IsAbs(name) || strings.ContainsRune(name, 0):
		p.Add(at, "%q: must be an absolute path", schema.Clip(name))
	case slices.Contains(strings.Split(name, "/"), ".."):
		p.Add(at, `%q: must not contain ".."`, schema.Clip(name))
	}
}
