package containerspec

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/skein-dev/skein/agent/object"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/image"
)

func TestEnvironmentFromSources(t *testing.T) {
	yes := true
	src := NewPodConfig(nil, nil)
	for _, msg := range []*skeinv1.SourcesResponse{
		source(object.KindConfigMap, "app", map[string]string{"mode": "fast", "a b": "no variable", "zero": "a\x00b"}),
		source(object.KindSecret, "db", map[string]string{"password": "p$(X)w"}),
		source(object.KindSecret, "binary", map[string]string{"key": "a\xffb"}),
		{Synced: true},
	} {
		src.Update(msg)
	}
	key := func(kind, name, key string, optional *bool) *corev1.EnvVarSource {
		ref := corev1.LocalObjectReference{Name: name}
		if kind == object.KindSecret {
			return &corev1.EnvVarSource{SecretKeyRef: &corev1.SecretKeySelector{LocalObjectReference: ref, Key: key, Optional: optional}}
		}
		return &corev1.EnvVarSource{ConfigMapKeyRef: &corev1.ConfigMapKeySelector{LocalObjectReference: ref, Key: key, Optional: optional}}
	}
	for name, tt := range map[string]struct {
		env     []corev1.EnvVar
		from    []corev1.EnvFromSource
		want    string
		wantErr string
	}{
		"ConfigMap key":                  {env: []corev1.EnvVar{{Name: "M", ValueFrom: key("ConfigMap", "app", "mode", nil)}}, want: "M=fast"},
		"Secret is not expanded":         {env: []corev1.EnvVar{{Name: "P", ValueFrom: key("Secret", "db", "password", nil)}}, want: "P=p$(X)w"},
		"referenced by another variable": {env: []corev1.EnvVar{{Name: "P", ValueFrom: key("Secret", "db", "password", nil)}, {Name: "URL", Value: "x:$(P)"}}, want: "P=p$(X)w URL=x:p$(X)w"},
		"no such key":                    {env: []corev1.EnvVar{{Name: "M", ValueFrom: key("ConfigMap", "app", "none", nil)}}, wantErr: `has no key "none"`},
		"no such Secret":                 {env: []corev1.EnvVar{{Name: "M", ValueFrom: key("Secret", "none", "k", nil)}}, wantErr: `Secret "none" in namespace "default": not found`},
		"optional":                       {env: []corev1.EnvVar{{Name: "M", ValueFrom: key("Secret", "none", "k", &yes)}, {Name: "N", ValueFrom: key("Secret", "db", "k", &yes)}}},
		"with a NUL":                     {env: []corev1.EnvVar{{Name: "Z", ValueFrom: key("ConfigMap", "app", "zero", nil)}}, wantErr: "NUL"},
		"not UTF-8":                      {env: []corev1.EnvVar{{Name: "K", ValueFrom: key("Secret", "binary", "key", nil)}}, wantErr: `"key" of Secret "binary" is not valid UTF-8`},
		"envFrom, not UTF-8":             {from: []corev1.EnvFromSource{{SecretRef: &corev1.SecretEnvSource{LocalObjectReference: corev1.LocalObjectReference{Name: "binary"}}}}, wantErr: "not valid UTF-8"},
		"envFrom":                        {from: []corev1.EnvFromSource{{Prefix: "C_", ConfigMapRef: &corev1.ConfigMapEnvSource{LocalObjectReference: corev1.LocalObjectReference{Name: "app"}}}}, want: "C_a b=no variable C_mode=fast"},
		"envFrom, missing":               {from: []corev1.EnvFromSource{{SecretRef: &corev1.SecretEnvSource{LocalObjectReference: corev1.LocalObjectReference{Name: "none"}}}}, wantErr: "not found"},
		"envFrom, missing but optional":  {from: []corev1.EnvFromSource{{SecretRef: &corev1.SecretEnvSource{LocalObjectReference: corev1.LocalObjectReference{Name: "none"}, Optional: &yes}}}},
	} {
		c := corev1.Container{Name: "c", Env: tt.env, EnvFrom: tt.from}
		pod := podWith(c)
		pod.Namespace = "default"
		var skipped []string
		got, err := environment(pod, &c, image.Config{}, NodeContext{Sources: src, OnSkippedKey: func(text string) { skipped = append(skipped, text) }})
		if reported := strings.Contains(strings.Join(skipped, "\n"), `key "zero" of ConfigMap "app" was omitted from the environment of container c: its value contains a NUL`); reported != (name == "envFrom") {
			t.Errorf("%s: skipped keys = %q, want the key with a NUL reported only for envFrom", name, skipped)
		}
		if (err == nil) != (tt.wantErr == "") || err != nil && (!strings.Contains(err.Error(), tt.wantErr) || strings.Contains(err.Error(), "p$(X)w")) {
			t.Errorf("%s: environment returned error %v, want %q and no Secret value", name, err, tt.wantErr)
			continue
		}
		delete(got.values, "PATH")
		delete(got.values, "HOSTNAME")
		var list []string
		for _, k := range slices.Sorted(maps.Keys(got.values)) {
			list = append(list, fmt.Sprintf("%s=%s", k, got.values[k]))
		}
		if joined := strings.Join(list, " "); err == nil && joined != tt.want {
			t.Errorf("%s: environment = %q, want %q", name, joined, tt.want)
		}
	}
}

// A memory-backed emptyDir is sized for all of the Pod's containers, not only the first that mounts
// it.
func TestMemoryEmptyDirSize(t *testing.T) {
	limit := func(text string) corev1.Container {
		c := corev1.Container{}
		if text != "" {
			c.Resources.Limits = corev1.ResourceList{corev1.ResourceMemory: resource.MustParse(text)}
		}
		return c
	}
	for name, tt := range map[string]struct {
		limits []string
		size   string
		want   int64
	}{
		"sum of limits":                 {limits: []string{"64Mi", "192Mi"}, want: 256 << 20},
		"one container without a limit": {limits: []string{"64Mi", ""}},
		"smaller sizeLimit":             {limits: []string{"64Mi", "192Mi"}, size: "100Mi", want: 100 << 20},
		"larger sizeLimit":              {limits: []string{"64Mi", "192Mi"}, size: "1Gi", want: 256 << 20},
		"only sizeLimit":                {limits: []string{""}, size: "1Gi", want: 1 << 30},
	} {
		pod := &corev1.Pod{}
		for _, text := range tt.limits {
			pod.Spec.Containers = append(pod.Spec.Containers, limit(text))
		}
		e := &corev1.EmptyDirVolumeSource{Medium: corev1.StorageMediumMemory}
		if tt.size != "" {
			e.SizeLimit = ptr(resource.MustParse(tt.size))
		}
		if got := EmptyDir(pod, e).Size; got != tt.want {
			t.Errorf("%s: EmptyDir size = %d bytes, want %d", name, got, tt.want)
		}
	}
}

func source(kind, name string, data map[string]string) *skeinv1.SourcesResponse {
	src := &skeinv1.Source{Key: &skeinv1.SourceKey{Kind: kind, Namespace: "default", Name: name}, Data: map[string][]byte{}}
	for k, v := range data {
		src.Data[k] = []byte(v)
	}
	return &skeinv1.SourcesResponse{Put: src}
}
