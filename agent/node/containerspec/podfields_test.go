package containerspec

import (
	"encoding/json"
	"fmt"
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/runtime/image"
	"github.com/skein-dev/skein/runtime/volume"
)

func parse[T any](t *testing.T, text string) *T {
	t.Helper()
	out := new(T)
	if err := json.Unmarshal([]byte(text), out); err != nil {
		t.Fatal(err)
	}
	return out
}

func TestVolumeFileModes(t *testing.T) {
	src := NewPodConfig(nil, nil)
	src.Update(source(object.KindConfigMap, "app", map[string]string{"a": "1", "b": "2"}))
	src.Update(source(object.KindSecret, "app", map[string]string{"a": "1", "b": "2"}))
	pod := podWith(corev1.Container{Name: "c"})
	pod.Namespace = "default"
	const keys = `"items": [{"key": "a", "path": "x"}, {"key": "b", "path": "y", "mode": 256}]`
	const fields = `"items": [{"path": "x", "fieldRef": {"fieldPath": "metadata.name"}}, {"path": "y", "mode": 256, "fieldRef": {"fieldPath": "metadata.uid"}}]`
	for _, text := range []string{
		`{"configMap": {"name": "app", "defaultMode": 488, ` + keys + `}}`,
		`{"secret": {"secretName": "app", "defaultMode": 488, ` + keys + `}}`,
		`{"downwardAPI": {"defaultMode": 488, ` + fields + `}}`,
		`{"projected": {"defaultMode": 488, "sources": [{"configMap": {"name": "app", ` + keys + `}}]}}`,
		`{"projected": {"defaultMode": 488, "sources": [{"secret": {"name": "app", ` + keys + `}}]}}`,
		`{"projected": {"defaultMode": 488, "sources": [{"downwardAPI": {` + fields + `}}]}}`,
	} {
		files, err := VolumeFiles(pod, parse[corev1.Volume](t, text), NodeContext{Sources: src})
		var got []string
		for _, f := range files {
			got = append(got, fmt.Sprintf("%s %o", f.Path, f.Mode))
		}
		if want := []string{"x 750", "y 400"}; err != nil || !slices.Equal(got, want) {
			t.Errorf("%s: files = %q, %v; want %q", text, got, err, want)
		}
	}
}

func TestMountFields(t *testing.T) {
	m := parse[corev1.VolumeMount](t, `{"subPathExpr": "logs/$(POD)", "recursiveReadOnly": "Enabled", "mountPropagation": "HostToContainer"}`)
	if got, err := SubPath(m, ReadEnv([]string{"POD=web-1"})); got != "logs/web-1" || err != nil {
		t.Errorf("SubPath() = %q, %v; want logs/web-1", got, err)
	}
	if got, want := MountOptions(m, true, true), []string{"rbind", "rslave", "ro", "rro"}; !slices.Equal(got, want) {
		t.Errorf("MountOptions() = %q, want %q", got, want)
	}
}

func TestOwnershipFields(t *testing.T) {
	pod := parse[corev1.Pod](t, `{"spec": {"hostUsers": false, "securityContext": {"fsGroup": 70, "fsGroupChangePolicy": "OnRootMismatch"}, "containers": [{"name": "c", "command": ["/x"]}]}}`)
	if got, want := VolumeOwner(pod), (volume.Owner{Group: 70, OnMismatch: true}); got != want {
		t.Errorf("VolumeOwner() = %+v, want %+v", got, want)
	}
	spec, err := ContainerSpec(pod, &pod.Spec.Containers[0], image.Config{}, NodeContext{})
	if err != nil || !slices.Contains(spec.Groups, 70) || !spec.Sandbox.Users {
		t.Errorf("groups = %v, user namespace = %t, error = %v; want group 70 in a user namespace", spec.Groups, spec.Sandbox.Users, err)
	}
}
