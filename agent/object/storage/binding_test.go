package storage

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/object/storage/backup"
)

// parseObject decodes a line of YAML and applies defaults to the result.
func parseObject[T any](t *testing.T, text string, setDefaults func(*T)) *T {
	t.Helper()
	var doc any
	if err := yaml.Unmarshal([]byte(text), &doc); err != nil {
		t.Fatalf("parse %s: %v", text, err)
	}
	body, err := json.Marshal(doc)
	if err != nil {
		t.Fatal(err)
	}
	obj := new(T)
	if err := json.Unmarshal(body, obj); err != nil {
		t.Fatalf("decode %s: %v", text, err)
	}
	if setDefaults != nil {
		setDefaults(obj)
	}
	return obj
}

// volume returns a volume with the given spec. The access mode defaults to ReadWriteOnce.
func volume(t *testing.T, name, spec string) *corev1.PersistentVolume {
	t.Helper()
	v := parseObject(t, "spec: {hostPath: {path: /a}, "+withModes(spec)+"}", defaultVolume)
	v.Name = name
	return v
}

func claim(t *testing.T, name, spec string) *corev1.PersistentVolumeClaim {
	t.Helper()
	c := parseObject[corev1.PersistentVolumeClaim](t, "spec: {"+withModes(spec)+"}", nil)
	c.Name = name
	c.Namespace = "default"
	c.UID = types.UID("uid-" + name)
	return c
}

func withModes(spec string) string {
	if strings.Contains(spec, "accessModes") {
		return spec
	}
	return "accessModes: [ReadWriteOnce], " + spec
}

func TestMatch(t *testing.T) {
	const gi1, gi10 = "capacity: {storage: 1Gi}", "capacity: {storage: 10Gi}"
	const ask1, ask10 = "resources: {requests: {storage: 1Gi}}", "resources: {requests: {storage: 10Gi}}"
	for _, tt := range []struct {
		name            string
		volumes, claims map[string]string
		want            string
	}{
		{"two sizes", map[string]string{"a": gi10, "b": gi1}, map[string]string{"small": ask1, "large": ask10}, "large=a small=b"},
		{"large claim gets the only volume", map[string]string{"a": gi10}, map[string]string{"small": ask1, "large": ask10}, "large=a"},
		{"equal sizes", map[string]string{"mysql-pv": gi10, "wp-pv": gi10}, map[string]string{"mysql-pv-claim": ask10, "wp-pv-claim": ask10}, "mysql-pv-claim=mysql-pv wp-pv-claim=wp-pv"},
		{"by name", map[string]string{"a": gi1, "b": gi10}, map[string]string{"data": ask1 + ", volumeName: b"}, "data=b"},
		{"reserved", map[string]string{"a": gi1, "b": gi10 + ", claimRef: {name: data}"}, map[string]string{"data": ask1, "other": ask1}, "data=b other=a"},
		{"reserved for another", map[string]string{"a": gi10 + ", claimRef: {name: data, namespace: shop}"}, map[string]string{"data": ask1}, ""},
		{"by class", map[string]string{"a": gi10, "b": gi10 + ", storageClassName: manual"}, map[string]string{"data": ask1 + ", storageClassName: manual"}, "data=b"},
		{"without a class", map[string]string{"b": gi10 + ", storageClassName: manual"}, map[string]string{"data": ask1}, ""},
		{"shared", map[string]string{"a": gi1, "b": gi10 + ", accessModes: [ReadWriteMany]"}, map[string]string{"data": "accessModes: [ReadWriteMany], " + ask1}, "data=b"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			s := Inventory{Volumes: map[string]*corev1.PersistentVolume{}}
			for name, spec := range tt.volumes {
				s.Volumes[name] = volume(t, name, spec)
			}
			var claims []*corev1.PersistentVolumeClaim
			for name, spec := range tt.claims {
				claims = append(claims, claim(t, name, spec))
			}
			if got := matched(s.Match(claims)); got != tt.want {
				t.Errorf("got %q, want %q", got, tt.want)
			}
		})
	}
}

func matched(all []Match) string {
	var out []string
	for _, m := range all {
		out = append(out, m.Claim.Name+"="+m.Volume.Name)
	}
	slices.Sort(out)
	return strings.Join(out, " ")
}

func TestReleasedVolumeOnlyMatchesSameClaimName(t *testing.T) {
	v := volume(t, "a", "capacity: {storage: 1Gi}, claimRef: {namespace: default, name: data, uid: old}")
	v.Status.Phase = corev1.VolumeReleased
	s := Inventory{Volumes: map[string]*corev1.PersistentVolume{"a": v}}
	const ask = "resources: {requests: {storage: 1Gi}}, storageClassName: ''"
	if offer := s.Offer(claim(t, "other", ask)); len(offer.Volumes) != 0 || !strings.Contains(offer.WaitReason, "persistentvolume a holds the data of the deleted claim default/data") {
		t.Errorf("another claim: got %d volumes and wait reason %q, want no volumes and a reason that names the deleted claim", len(offer.Volumes), offer.WaitReason)
	}
	if got := matched(s.Match([]*corev1.PersistentVolumeClaim{claim(t, "data", ask), claim(t, "other", ask)})); got != "data=a" {
		t.Errorf("claim with the same name: got %q, want data=a", got)
	}
}

func TestOffer(t *testing.T) {
	class := func(name, more string) *storagev1.StorageClass {
		c := parseObject(t, "provisioner: "+more, defaultClass)
		c.Name = name
		return c
	}
	s := Inventory{
		Classes: map[string]*storagev1.StorageClass{
			"local": class("local", NoProvisioner+"\nvolumeBindingMode: WaitForFirstConsumer"), "gp2": class("gp2", "ebs.csi.aws.com"), "now": class("now", "x\nvolumeBindingMode: Immediate"),
		},
		Volumes: map[string]*corev1.PersistentVolume{
			"a": volume(t, "a", "storageClassName: manual, capacity: {storage: 1Gi}"), "b": volume(t, "b", "storageClassName: local, capacity: {storage: 5Gi}"),
		},
	}
	for spec, want := range map[string]string{
		"":                                "new",
		"storageClassName: gp2":           "new",
		"storageClassName: now":           "new immediately",
		"storageClassName: unknown":       "new",
		"storageClassName: ''":            "has an empty storageClassName and needs a persistentvolume without a class",
		"storageClassName: manual":        "needs a persistentvolume with storageClassName manual: persistentvolume a has a capacity of 1Gi, less than 2Gi",
		"storageClassName: local":         "b",
		"volumeName: c":                   "refers to persistentvolume c, which does not exist",
		"volumeName: a":                   "refers to an unsuitable volume: persistentvolume a has a capacity of 1Gi, less than 2Gi",
		"selector: {matchLabels: {a: b}}": "needs a persistentvolume that matches its selector",
		"accessModes: [ReadWriteMany]":    "new",
	} {
		text := "resources: {requests: {storage: 2Gi}}"
		if spec != "" {
			text += ", " + spec
		}
		offer := s.Offer(claim(t, "data", text))
		got := offer.WaitReason
		switch {
		case len(offer.Volumes) > 0:
			got = offer.Volumes[0].Name
		case got == "":
			got = "new"
			if offer.Immediate && offer.Found != nil {
				got += " immediately"
			}
		}
		if got != want {
			t.Errorf("%s: got %q, want %q", spec, got, want)
		}
	}
}

func TestReaches(t *testing.T) {
	const terms = "capacity: {storage: 1Gi}, nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [n1]}]}, {matchExpressions: [{key: disk, operator: Exists}, {key: size, operator: Gt, values: ['5']}]}]}}"
	v := volume(t, "a", terms)
	for node, want := range map[string]bool{"kubernetes.io/hostname=n1": true, "kubernetes.io/hostname=n2": false, "disk=ssd,size=6": true, "disk=ssd,size=5": false} {
		labels := map[string]string{}
		for label := range strings.SplitSeq(node, ",") {
			key, value, _ := strings.Cut(label, "=")
			labels[key] = value
		}
		if got := Reaches(v, labels[corev1.LabelHostname], labels); got != want {
			t.Errorf("Reaches(%s) = %v, want %v", node, got, want)
		}
	}
	if got := AffinityText(v); got != "kubernetes.io/hostname in (n1), or disk and size>5" {
		t.Errorf("AffinityText = %q, want both terms", got)
	}
	if got := fmt.Sprint(Reaches(volume(t, "b", "capacity: {storage: 1Gi}"), "n1", nil)); got != "true" {
		t.Error("a volume without affinity is not reachable")
	}
}

func TestOfferDuringRestore(t *testing.T) {
	t.Parallel()
	c := claim(t, "data", "volumeName: pvc-1")
	c.Annotations = map[string]string{backup.AnnotationRestoredFrom: "b1"}

	offer := new(Inventory).Offer(c)
	if !strings.Contains(offer.WaitReason, "backup b1") || strings.Contains(offer.Remedy, "delete") {
		t.Errorf("got %q and %q, want the backup's ID and no advice to delete the claim", offer.WaitReason, offer.Remedy)
	}
}
