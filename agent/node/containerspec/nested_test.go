//go:build kernel

package containerspec

import (
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/runtime/container"
)

// Mount points have mode 0555, so only root can create one inside another. That is why this test
// has the kernel build tag.
func TestNestMounts(t *testing.T) {
	dir := t.TempDir()
	pod := &corev1.Pod{}
	c := &corev1.Container{}
	var mounts []container.Mount
	for _, m := range []struct {
		name, target string
		source       corev1.VolumeSource
	}{
		{"certs", "/etc/app/tls/certs", corev1.VolumeSource{Secret: &corev1.SecretVolumeSource{}}},
		{"config", "/etc/app", corev1.VolumeSource{ConfigMap: &corev1.ConfigMapVolumeSource{}}},
		{"file", "/etc/app/tls/certs/one/ca", corev1.VolumeSource{ConfigMap: &corev1.ConfigMapVolumeSource{}}},
		{"beside", "/etc/application", corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}}},
		{"inner", "/etc/application/inner", corev1.VolumeSource{Secret: &corev1.SecretVolumeSource{}}},
	} {
		source := filepath.Join(dir, m.name)
		err := os.WriteFile(source, nil, 0o600)
		if m.name != "file" && err == nil && os.Remove(source) == nil {
			err = os.Mkdir(source, 0o755)
		}
		if err != nil {
			t.Fatal(err)
		}
		pod.Spec.Volumes = append(pod.Spec.Volumes, corev1.Volume{Name: m.name, VolumeSource: m.source})
		c.VolumeMounts = append(c.VolumeMounts, corev1.VolumeMount{Name: m.name, MountPath: m.target})
		mounts = append(mounts, container.Mount{Source: source, Target: m.target})
	}
	for range 2 { // as when the container restarts
		if err := NestMounts(pod, c, mounts); err != nil {
			t.Fatal(err)
		}
	}
	var got []string
	err := fs.WalkDir(os.DirFS(dir), ".", func(path string, e fs.DirEntry, err error) error {
		if err == nil && e.IsDir() {
			path += "/"
		}
		got = append(got, path)
		return err
	})
	want := []string{"./", "beside/", "certs/", "certs/one/", "certs/one/ca", "config/", "config/tls/", "config/tls/certs/", "file", "inner/"}
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("files = %q, %v; want %q", got, err, want)
	}
}
