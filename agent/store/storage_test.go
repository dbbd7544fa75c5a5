package store

import (
	"errors"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
)

const (
	dataClaim = "{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}\n"
	nfsVolume = "---\n{apiVersion: v1, kind: PersistentVolume, metadata: {name: nas}, spec: {capacity: {storage: 5Gi}, accessModes: [ReadWriteMany], nfs: {server: nas, path: /data}}}\n"
)

func TestStorageWarnings(t *testing.T) {
	for name, tt := range map[string]struct{ text, warnings string }{
		"no warning":                     {text: dataClaim},
		"no such class":                  {text: strings.Replace(dataClaim, "spec: {", "spec: {storageClassName: gp2, ", 1), warnings: `StorageClass "gp2" does not exist`},
		"beta class annotation":          {text: strings.Replace(dataClaim, "name: data", "name: data, annotations: {volume.beta.kubernetes.io/storage-class: slow}", 1), warnings: `StorageClass "slow" does not exist`},
		"volume without a class":         {text: strings.Replace(dataClaim, "spec: {", "spec: {storageClassName: gp2, ", 1) + strings.NewReplacer("Many", "Once", "name: nas", "name: data-disk").Replace(nfsVolume), warnings: `instead of persistentvolume data-disk; to use that volume, set storageClassName: ""`},
		"no such volume":                 {text: strings.Replace(dataClaim, "spec: {", "spec: {volumeName: disk, ", 1), warnings: "refers to persistentvolume disk, which does not exist"},
		"ReadWriteMany":                  {text: strings.Replace(dataClaim, "Once", "Many", 1), warnings: "supports ReadWriteMany, so the claim gets a local volume"},
		"ReadOnlyMany":                   {text: strings.Replace(dataClaim, "WriteOnce", "OnlyMany", 1), warnings: "supports ReadOnlyMany, so the claim gets a local volume"},
		"ReadWriteMany, matching volume": {text: strings.Replace(dataClaim, "Once", "Many", 1) + nfsVolume},
		"ReadWriteMany, too large":       {text: strings.Replace(strings.Replace(dataClaim, "Once", "Many", 1), "1Gi", "9Gi", 1) + nfsVolume, warnings: "does not match persistentvolume nas, which has a capacity of 5Gi, less than 9Gi"},
		"foreign provisioner":            {text: "{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {name: gp2}, provisioner: ebs.csi.aws.com, parameters: {type: gp2}}", warnings: "provisioner ebs.csi.aws.com is not used"},
		"no such node":                   {text: "{apiVersion: v1, kind: PersistentVolume, metadata: {name: d}, spec: {capacity: {storage: 5Gi}, accessModes: [ReadWriteOnce], local: {path: /d}, nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [minikube]}]}]}}}}", warnings: "requires a node with kubernetes.io/hostname in (minikube), but no node matches"},
	} {
		t.Run(name, func(t *testing.T) {
			s := newStore()
			node := &corev1.Node{}
			node.Name = "n1"
			node.UID = "n1"
			put(t, s, node, 0)
			done, err := s.Apply(t.Context(), admin, manifests(t, tt.text), ApplyOptions{})
			if err != nil {
				t.Fatal(err)
			}
			var warnings []string
			for _, r := range done.Results {
				warnings = append(warnings, r.Warnings...)
			}
			if all := strings.Join(warnings, "\n"); !strings.Contains(all, tt.warnings) || tt.warnings == "" && all != "" {
				t.Errorf("got warning %q, want %q", all, tt.warnings)
			}
		})
	}
}

func TestVolumesRequireAdmin(t *testing.T) {
	s := newStore()
	denied := errors.New("denied")
	if _, err := s.Apply(t.Context(), Writer{Can: editor(denied)}, manifests(t, nfsVolume), ApplyOptions{}); !errors.Is(err, denied) {
		t.Errorf("non-administrator creates a volume: got %v, want denied", err)
	}
	if _, err := s.Apply(t.Context(), Writer{Can: editor(denied)}, manifests(t, dataClaim), ApplyOptions{}); err != nil {
		t.Errorf("non-administrator creates a claim: %v", err)
	}
}

func TestDeleteClaimInUse(t *testing.T) {
	s := newStore()
	if _, err := s.Apply(t.Context(), admin, manifests(t, dataClaim), ApplyOptions{}); err != nil {
		t.Fatal(err)
	}
	pod := &corev1.Pod{}
	pod.Name = "db"
	pod.Namespace = DefaultNamespace
	pod.UID = "p"
	pod.Spec.NodeName = "n1"
	pod.Spec.Volumes = []corev1.Volume{{Name: "d", VolumeSource: corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "data"}}}}
	put(t, s, pod, 0)
	kind, _ := object.Lookup("pvc")
	key := state.Key{Kind: kind.Name, Namespace: DefaultNamespace, Name: "data"}
	terminating := func() bool {
		row, exists := s.state().Get(key)
		if !exists {
			t.Fatal("the claim was removed")
		}
		c, err := object.Decode[corev1.PersistentVolumeClaim](row)
		if err != nil {
			t.Fatal(err)
		}
		return c.DeletionTimestamp != nil
	}
	if _, err := s.deleteNamed(t.Context(), kind, DefaultNamespace, "data", -1); err != nil || !terminating() {
		t.Fatalf("delete while in use: terminating = %v, error = %v; want true, nil", terminating(), err)
	}
	if _, err := s.Apply(t.Context(), admin, manifests(t, dataClaim), ApplyOptions{}); err != nil || terminating() {
		t.Errorf("apply after delete: terminating = %v, error = %v; want false, nil", terminating(), err)
	}
	pod.Status.Phase = corev1.PodSucceeded
	row, _ := s.state().Get(object.KeyOf(pod))
	put(t, s, pod, row.Version)
	if _, err := s.deleteNamed(t.Context(), kind, DefaultNamespace, "data", -1); err != nil {
		t.Fatal(err)
	}
	if _, exists := s.state().Get(key); exists {
		t.Error("the unused claim still exists")
	}
}

func TestClaimExpansion(t *testing.T) {
	s := newStore()
	grow := func(size string) error {
		_, err := s.Apply(t.Context(), admin, manifests(t, strings.Replace(dataClaim, "1Gi", size, 1)), ApplyOptions{})
		return err
	}
	if err := errors.Join(grow("1Gi"), grow("2Gi")); err != nil {
		t.Fatal(err)
	}
	if _, err := s.Apply(t.Context(), admin, manifests(t, strings.Replace(nfsVolume, "Many", "Once", 1)), ApplyOptions{}); err != nil {
		t.Fatal(err)
	}
	row, _ := s.state().Get(state.Key{Kind: object.KindPersistentVolumeClaim, Namespace: DefaultNamespace, Name: "data"})
	c, err := object.Decode[corev1.PersistentVolumeClaim](row)
	if err != nil {
		t.Fatal(err)
	}
	c.Spec.VolumeName = "nas"
	c.Status.Phase = corev1.ClaimBound
	put(t, s, c, row.Version)
	if err := grow("5Gi"); err != nil {
		t.Errorf("grow to the volume's capacity: %v", err)
	}
	if err := grow("6Gi"); err == nil || !strings.Contains(err.Error(), "persistentvolume nas has a capacity of 5Gi") {
		t.Errorf("grow beyond the volume's capacity: got %v, want an error that names the capacity", err)
	}
	const fixed = "{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {name: fixed, annotations: {storageclass.kubernetes.io/is-default-class: 'true'}}, provisioner: x, allowVolumeExpansion: false}"
	if _, err := s.Apply(t.Context(), admin, manifests(t, fixed), ApplyOptions{}); err != nil {
		t.Fatal(err)
	}
	if err := grow("7Gi"); err == nil || !strings.Contains(err.Error(), "StorageClass fixed does not allow expansion") {
		t.Errorf("grow with expansion disabled: got %v, want an error that names the StorageClass", err)
	}
}
