package storage

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/podspec"
)

// remoteSources are those of PersistentVolumes that a driver has to attach. No node has one: such a volume
// is kept as it is written, claims get it, and their Pods wait. They never get an empty folder instead.
var remoteSources = []string{
	"awsElasticBlockStore", "azureDisk", "azureFile", "cephfs", "cinder", "flexVolume", "flocker", "gcePersistentDisk", "glusterfs",
	"photonPersistentDisk", "portworxVolume", "quobyte", "rbd", "scaleIO", "storageos", "vsphereVolume",
}

// formatDrivers is the stored format whose builds take the volumes of other drivers of CSI for what they are. Older
// ones would look for their data among skein's own.
const formatDrivers = kind.FormatReleased + 7

// Remote names the source of a volume that no node can mount, or its driver of CSI, and is empty of others.
func Remote(s *corev1.PersistentVolumeSpec) string {
	v := &s.PersistentVolumeSource
	if v.CSI != nil && !IsOwnVolume(&corev1.PersistentVolume{Spec: *s}) {
		return v.CSI.Driver
	}
	for name, is := range map[string]bool{
		"awsElasticBlockStore": v.AWSElasticBlockStore != nil, "azureDisk": v.AzureDisk != nil, "azureFile": v.AzureFile != nil,
		"cephfs": v.CephFS != nil, "cinder": v.Cinder != nil, "flexVolume": v.FlexVolume != nil, "flocker": v.Flocker != nil,
		"gcePersistentDisk": v.GCEPersistentDisk != nil, "glusterfs": v.Glusterfs != nil, "photonPersistentDisk": v.PhotonPersistentDisk != nil,
		"portworxVolume": v.PortworxVolume != nil, "quobyte": v.Quobyte != nil, "rbd": v.RBD != nil, "scaleIO": v.ScaleIO != nil,
		"storageos": v.StorageOS != nil, "vsphereVolume": v.VsphereVolume != nil,
	} {
		if is {
			return name
		}
	}
	return ""
}

func newInVolume(v *corev1.PersistentVolume) (format uint32, because string) {
	source := Remote(&v.Spec)
	if source != "" && v.Spec.CSI != nil {
		return formatDrivers, "the driver " + source
	}
	if source != "" {
		return podspec.FormatAbsent, "spec." + source
	}
	return 0, ""
}
