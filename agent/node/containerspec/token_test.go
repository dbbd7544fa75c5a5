package containerspec

import (
	"log/slog"
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func TestServiceAccountVolume(t *testing.T) {
	yes := true
	pod := &corev1.Pod{}
	pod.Namespace = "shop"
	pod.UID = "u"
	pod.Spec.Containers = []corev1.Container{{Name: "a"}, {Name: "b", VolumeMounts: []corev1.VolumeMount{{Name: "own", MountPath: accountDir + "/"}}}}
	if WithAccount(pod) != pod {
		t.Error("a Pod without automountServiceAccountToken was modified")
	}
	pod.Spec.AutomountServiceAccountToken = &yes
	expanded := WithAccount(pod)
	if a, b := expanded.Spec.Containers[0].VolumeMounts, expanded.Spec.Containers[1].VolumeMounts; len(a) != 1 || a[0].MountPath != accountDir || len(b) != 1 || b[0].Name != "own" {
		t.Errorf("mounts = %v and %v, want the account volume only in the first container", a, b)
	}
	config := NewPodConfig(nil, slog.New(slog.DiscardHandler))
	files := func() (names []string, err error) {
		list, err := VolumeFiles(expanded, &expanded.Spec.Volumes[0], NodeContext{Sources: config})
		for _, f := range list {
			names = append(names, f.Path+"="+string(f.Data))
		}
		return names, err
	}
	put := func(key state.Key, name, value string) {
		config.Update(&skeinv1.SourcesResponse{Synced: true, Put: &skeinv1.Source{
			Key: &skeinv1.SourceKey{Kind: key.Kind, Namespace: key.Namespace, Name: key.Name}, Data: map[string][]byte{name: []byte(value)},
		}})
	}
	if got, err := files(); err == nil {
		t.Errorf("before the first sync: got files %v, want an error", got)
	}
	config.Update(&skeinv1.SourcesResponse{Synced: true})
	if got, err := files(); err != nil || !slices.Equal(got, []string{"namespace=shop"}) {
		t.Errorf("with voters that sign no tokens: got %v, %v, want only the namespace", got, err)
	}
	put(object.TokenIssuer, "ca.crt", "CA")
	if got, err := files(); err == nil {
		t.Errorf("before the token is signed: got files %v, want an error", got)
	}
	put(object.TokenKey(pod, podspec.Tokens(pod)[0]), "token", "T")
	if got, err := files(); err != nil || !slices.Equal(got, []string{"ca.crt=CA", "namespace=shop", "token=T"}) {
		t.Errorf("got %v, %v, want the certificate, namespace and token", got, err)
	}
}
