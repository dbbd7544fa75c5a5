package manifest

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/schema"
)

func TestParseUlimits(t *testing.T) {
	got, err := podspec.Ulimits(map[string]string{
		podspec.AnnotationUlimit + "nofile": "1024:4096", podspec.AnnotationUlimit + "core": "0", podspec.AnnotationUlimit + "memlock": "-1:unlimited",
		podspec.AnnotationUlimit + "stack": "8388608:-1", "other": "x",
	})
	want := []podspec.Ulimit{{Name: "core", Soft: 0, Hard: 0}, {Name: "memlock", Soft: podspec.Unlimited, Hard: podspec.Unlimited}, {Name: "nofile", Soft: 1024, Hard: 4096}, {Name: "stack", Soft: 8388608, Hard: podspec.Unlimited}}
	if diff := cmp.Diff(want, got); diff != "" || err != nil {
		t.Errorf("Ulimits returned error %v and these differences (-want +got):\n%s", err, diff)
	}
}

func TestUlimitErrors(t *testing.T) {
	for value, want := range map[string]string{
		"nofile=":                     `invalid limit ""`,
		"nofile=1:":                   `invalid limit ""`,
		"nofile=4096:1024":            "exceeds the hard limit",
		"nofile=-1":                   "use a number",
		"nofile=-2":                   `invalid limit "-2"`,
		"nofile=+5":                   `invalid limit "+5"`,
		"nofile=0x10":                 `invalid limit "0x10"`,
		"nofile=1:2:3":                `invalid limit "2:3"`,
		"nofile=01":                   `invalid limit "01"`,
		"nproc=-1:5":                  "exceeds the hard limit",
		"as=5":                        `unknown limit "as"; valid limits: core`,
		"NOFILE=5":                    `unknown limit "NOFILE"`,
		"core=9999999999999999999999": "invalid limit",
	} {
		name, v, _ := strings.Cut(value, "=")
		key := podspec.AnnotationUlimit + name
		_, err := Parse("p.yaml", []byte("apiVersion: v1\nkind: Pod\nmetadata: {name: p, annotations: {\""+key+"\": \""+v+"\"}}\nspec: {containers: [{name: c, image: a}]}\n"), "")
		if err == nil || !strings.Contains(err.Error(), want) || !strings.Contains(err.Error(), schema.Keyed("metadata.annotations", key)) {
			t.Errorf("%s: got %v, want %q at its path", value, err, want)
		}
	}
	ns := &corev1.Namespace{TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: "Namespace"}, ObjectMeta: metav1.ObjectMeta{
		Name: "n", Annotations: map[string]string{podspec.AnnotationUlimit + "core": "0"},
	}}
	if err := validateObject(ns); err == nil || !strings.Contains(err.Error(), "is only valid on Pods") {
		t.Errorf("ulimit on a Namespace: got %v, want an error that it is only valid on Pods", err)
	}
}
