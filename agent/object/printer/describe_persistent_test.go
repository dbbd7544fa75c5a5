package printer

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
)

func TestDescribeVolumeSource(t *testing.T) {
	for want, source := range map[string]corev1.PersistentVolumeSource{
		"hostPath /srv/a":  {HostPath: &corev1.HostPathVolumeSource{Path: "/srv/a"}},
		"local /srv/b":     {Local: &corev1.LocalVolumeSource{Path: "/srv/b"}},
		"nfs files:/srv/c": {NFS: &corev1.NFSVolumeSource{Server: "files", Path: "/srv/c"}},
	} {
		d := &description{}
		if err := d.otherKinds(&corev1.PersistentVolume{Spec: corev1.PersistentVolumeSpec{PersistentVolumeSource: source}}); err != nil {
			t.Fatal(err)
		}
		if text := d.page.String(); !strings.Contains(text, want) {
			t.Errorf("output does not contain %q:\n%s", want, text)
		}
	}
}
