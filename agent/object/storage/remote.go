package storage

import (
	corev1 "k8s.io/api/core/v1"
)

// remoteSources are the PersistentVolume sources that need a driver to attach. No node has such a
// driver. These volumes are stored and bound as usual, but their Pods stay pending rather than get
// an empty directory.
var remoteSources = []string{
	"awsElasticBlockStore", "azureDisk", "azureFile", "cephfs", "cinder", "flexVolume", "flocker", "gcePersistentDisk", "glusterfs",
	"photonPersistentDisk", "portworxVolume", "quobyte", "rbd", "scaleIO", "storageos", "vsphereVolume",
}

// Remote returns the source or CSI driver of a volume that no node can mount, or "" for other
// volumes.
func Remote(s *corev1.PersistentVolumeSpec) string {
	v := &s.PersistentVolumeSource
	if v.CSI != nil && !IsManaged(&corev1.PersistentVolume{Spec: *s}) {
		return v.CSI.Driver
	}
	for name, set := range map[string]bool{
		"awsElasticBlockStore": v.AWSElasticBlockStore != nil, "azureDisk": v.AzureDisk != nil, "azureFile": v.AzureFile != nil,
		"cephfs": v.CephFS != nil, "cinder": v.Cinder != nil, "flexVolume": v.FlexVolume != nil, "flocker": v.Flocker != nil,
		"gcePersistentDisk": v.GCEPersistentDisk != nil, "glusterfs": v.Glusterfs != nil, "photonPersistentDisk": v.PhotonPersistentDisk != nil,
		"portworxVolume": v.PortworxVolume != nil, "quobyte": v.Quobyte != nil, "rbd": v.RBD != nil, "scaleIO": v.ScaleIO != nil,
		"storageos": v.StorageOS != nil, "vsphereVolume": v.VsphereVolume != nil,
	} {
		if set {
			return name
		}
	}
	return ""
}
