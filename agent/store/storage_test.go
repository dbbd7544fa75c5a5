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
	ask   = "{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}\n"
	share = "---\n{apiVersion: v1, kind: PersistentVolume, metadata: {name: nas}, spec: {capacity: {storage: 5Gi}, accessModes: [ReadWriteMany], nfs: {server: nas, path: /data}}}\n"
)

func TestClaimsAreToldWhatTheyGet(t *testing.T) {
	for name, tt := range map[string]struct{ text, told string }{
		"nothing to tell":           {text: ask},
		"no such class":             {text: strings.Replace(ask, "spec: {", "spec: {storageClassName: gp2, ", 1), told: `there is no StorageClass "gp2"`},
		"of an old manifest":        {text: strings.Replace(ask, "name: data", "name: data, annotations: {volume.beta.kubernetes.io/storage-class: slow}", 1), told: `there is no StorageClass "slow"`},
		"a volume without a class":  {text: strings.Replace(ask, "spec: {", "spec: {storageClassName: gp2, ", 1) + strings.NewReplacer("Many", "Once", "name: nas", "name: data-disk").Replace(share), told: `and not persistentvolume data-disk: to take that, write storageClassName: ""`},
		"no such volume":            {text: strings.Replace(ask, "spec: {", "spec: {volumeName: disk, ", 1), told: "names persistentvolume disk, which is missing"},
		"ReadWriteMany":             {text: strings.Replace(ask, "Once", "Many", 1), told: "offers it ReadWriteMany, so it gets a local volume"},
		"ReadOnlyMany":              {text: strings.Replace(ask, "WriteOnce", "OnlyMany", 1), told: "offers it ReadOnlyMany, so it gets a local volume"},
		"ReadWriteMany, with one":   {text: strings.Replace(ask, "Once", "Many", 1) + share},
		"ReadWriteMany, too large":  {text: strings.Replace(strings.Replace(ask, "Once", "Many", 1), "1Gi", "9Gi", 1) + share, told: "does not match persistentvolume nas, which holds 5Gi, and not 9Gi"},
		"the provisioner of others": {text: "{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {name: gp2}, provisioner: ebs.csi.aws.com, parameters: {type: gp2}}", told: "none of ebs.csi.aws.com"},
		"a node that is not there":  {text: "{apiVersion: v1, kind: PersistentVolume, metadata: {name: d}, spec: {capacity: {storage: 5Gi}, accessModes: [ReadWriteOnce], local: {path: /d}, nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [minikube]}]}]}}}}", told: "is for nodes with kubernetes.io/hostname in (minikube), and no node is one"},
	} {
		t.Run(name, func(t *testing.T) {
			s := newStore()
			node := &corev1.Node{}
			node.Name, node.UID = "n1", "n1"
			put(t, s, node, 0)
			done, err := s.Apply(t.Context(), Writer{}, manifests(t, tt.text), ApplyOptions{})
			if err != nil {
				t.Fatal(err)
			}
			var told []string
			for _, r := range done.Results {
				told = append(told, r.Warnings...)
			}
			if all := strings.Join(told, "\n"); !strings.Contains(all, tt.told) || tt.told == "" && all != "" {
				t.Errorf("told %q, want %q", all, tt.told)
			}
		})
	}
}

func TestOlderLeadersAreSparedNewSchedulesAndLocalSharedClaims(t *testing.T) {
	t.Parallel()
	many := strings.Replace(ask, "Once", "Many", 1)
	cron := func(schedule string) string {
		return "{apiVersion: batch/v1, kind: CronJob, metadata: {name: a}, spec: {schedule: '" + schedule +
			"', jobTemplate: {spec: {template: {spec: {restartPolicy: Never, containers: [{name: c, image: i}]}}}}}}"
	}
	for text, refused := range map[string]bool{many: true, many + share: false, cron("@every 90m"): true, cron("0 0 31 2 *"): true, cron("@daily"): false} {
		s := newStore()
		s.cfg.Format = func() uint32 { return 11 }
		_, err := s.Apply(t.Context(), Writer{}, manifests(t, text), ApplyOptions{})
		if (err != nil) != refused || refused && !strings.Contains(err.Error(), "needs format 12") {
			t.Errorf("%s: got %v, want refused = %v", text, err, refused)
		}
	}
}

func TestOnlyAdministratorsWriteVolumes(t *testing.T) {
	s := newStore()
	denied := errors.New("denied")
	if _, err := s.Apply(t.Context(), Writer{Denied: denied}, manifests(t, share), ApplyOptions{}); !errors.Is(err, denied) {
		t.Errorf("somebody else makes a volume: %v", err)
	}
	if _, err := s.Apply(t.Context(), Writer{Denied: denied}, manifests(t, ask), ApplyOptions{}); err != nil {
		t.Errorf("somebody else makes a claim: %v", err)
	}
}

func TestAClaimIsDeletedWithTheLastPodThatUsesIt(t *testing.T) {
	s := newStore()
	if _, err := s.Apply(t.Context(), Writer{}, manifests(t, ask), ApplyOptions{}); err != nil {
		t.Fatal(err)
	}
	pod := &corev1.Pod{}
	pod.Name, pod.Namespace, pod.UID, pod.Spec.NodeName = "db", DefaultNamespace, "p", "n1"
	pod.Spec.Volumes = []corev1.Volume{{Name: "d", VolumeSource: corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "data"}}}}
	put(t, s, pod, 0)
	kind, _ := object.Lookup("pvc")
	key := state.Key{Kind: kind.Name, Namespace: DefaultNamespace, Name: "data"}
	ending := func() bool {
		row, there := s.state().Get(key)
		if !there {
			t.Fatal("the claim is gone")
		}
		c, err := object.Decode[corev1.PersistentVolumeClaim](row)
		if err != nil {
			t.Fatal(err)
		}
		return c.DeletionTimestamp != nil
	}
	if _, err := s.Delete(t.Context(), kind, DefaultNamespace, "data", -1); err != nil || !ending() {
		t.Fatalf("deleted while a Pod uses it, it ends: %v, %v", ending(), err)
	}
	if _, err := s.Apply(t.Context(), Writer{}, manifests(t, ask), ApplyOptions{}); err != nil || ending() {
		t.Errorf("applied again, it ends: %v, %v", ending(), err)
	}
	pod.Status.Phase = corev1.PodSucceeded
	row, _ := s.state().Get(object.KeyOf(pod))
	put(t, s, pod, row.Version)
	if _, err := s.Delete(t.Context(), kind, DefaultNamespace, "data", -1); err != nil {
		t.Fatal(err)
	}
	if _, there := s.state().Get(key); there {
		t.Error("it is there, and no Pod uses it")
	}
}

func TestAClaimGrowsAsFarAsItCan(t *testing.T) {
	s := newStore()
	grow := func(size string) error {
		_, err := s.Apply(t.Context(), Writer{}, manifests(t, strings.Replace(ask, "1Gi", size, 1)), ApplyOptions{})
		return err
	}
	if err := errors.Join(grow("1Gi"), grow("2Gi")); err != nil {
		t.Fatal(err)
	}
	if _, err := s.Apply(t.Context(), Writer{}, manifests(t, strings.Replace(share, "Many", "Once", 1)), ApplyOptions{}); err != nil {
		t.Fatal(err)
	}
	row, _ := s.state().Get(state.Key{Kind: object.KindPersistentVolumeClaim, Namespace: DefaultNamespace, Name: "data"})
	c, err := object.Decode[corev1.PersistentVolumeClaim](row)
	if err != nil {
		t.Fatal(err)
	}
	c.Spec.VolumeName, c.Status.Phase = "nas", corev1.ClaimBound
	put(t, s, c, row.Version)
	if err := grow("5Gi"); err != nil {
		t.Errorf("to what its volume holds: %v", err)
	}
	if err := grow("6Gi"); err == nil || !strings.Contains(err.Error(), "persistentvolume nas holds 5Gi") {
		t.Errorf("beyond what its volume holds: %v", err)
	}
	const fixed = "{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {name: fixed, annotations: {storageclass.kubernetes.io/is-default-class: 'true'}}, provisioner: x, allowVolumeExpansion: false}"
	if _, err := s.Apply(t.Context(), Writer{}, manifests(t, fixed), ApplyOptions{}); err != nil {
		t.Fatal(err)
	}
	if err := grow("7Gi"); err == nil || !strings.Contains(err.Error(), "StorageClass fixed forbids it") {
		t.Errorf("against its class: %v", err)
	}
}
