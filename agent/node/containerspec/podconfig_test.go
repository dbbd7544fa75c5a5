package containerspec

import (
	"log/slog"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/volume/volumetest"
)

func TestDefaultPolicyIsNotCached(t *testing.T) {
	files := &volumetest.Volumes{}
	s := NewPodConfig(files, slog.New(slog.DiscardHandler))
	policy := func(allows ...string) {
		s.Update(&skeinv1.SourcesResponse{Policy: &skeinv1.NamespacePolicy{Namespace: "shop", Allows: allows}})
	}
	policy(object.AnnotationHostPath)
	if cached, _ := files.Kept(); len(cached) != 1 || !s.Allowed("shop").HostPaths {
		t.Errorf("%d cached files, Allowed = %+v; want 1 and HostPaths", len(cached), s.Allowed("shop"))
	}
	policy()
	if cached, _ := files.Kept(); len(cached) != 0 || len(s.policies) != 0 || s.Allowed("shop").HostPaths {
		t.Errorf("%d cached files and %d policies, want none", len(cached), len(s.policies))
	}
}

// A Deployment's Pod references copies with generated names. Errors must use the original name.
func TestMissingKeyErrorUsesManifestName(t *testing.T) {
	s := NewPodConfig(nil, slog.New(slog.DiscardHandler))
	yes := true
	for _, revision := range []string{"", "red-1", "red-1++"} {
		name := "redis-main"
		pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "shop"}}
		if revision != "" {
			pod.OwnerReferences = []metav1.OwnerReference{{Name: "red-1", Controller: &yes}}
			name = object.CopyName(name, revision)
		}
		s.Update(&skeinv1.SourcesResponse{Put: &skeinv1.Source{Key: &skeinv1.SourceKey{Kind: "Secret", Namespace: "shop", Name: name}}})
		_, _, err := s.keyValue(pod, "Secret", name, "password", nil)
		if err == nil || !strings.HasPrefix(err.Error(), `Secret "redis-main" in namespace "shop" has no key`) {
			t.Errorf("keyValue(%s) = %v, want an error with the manifest's name redis-main", name, err)
		}
	}
}
