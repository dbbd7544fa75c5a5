package node

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/node/imagepull"
	"github.com/skein-dev/skein/agent/object"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/container/containertest"
)

// secretUpdate returns a voter's update for one Secret.
func secretUpdate(name string, kind corev1.SecretType, key, value string) *skeinv1.SourcesResponse {
	return &skeinv1.SourcesResponse{Synced: true, Put: &skeinv1.Source{
		Key:  &skeinv1.SourceKey{Kind: object.KindSecret, Namespace: "default", Name: name},
		Type: string(kind), Data: map[string][]byte{key: []byte(value)},
	}}
}

func withPullSecrets(names ...string) func(*corev1.Pod) {
	return func(p *corev1.Pod) {
		for _, name := range names {
			p.Spec.ImagePullSecrets = append(p.Spec.ImagePullSecrets, corev1.LocalObjectReference{Name: name})
		}
	}
}

// A pull waits for the Pod's image pull Secrets. If a Secret stays missing, the node records an
// Event and pulls without that Secret.
func TestPullUsesPodCredentials(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, containertest.RunForever)
		var requests []string
		w.ensure = func(req imagepull.Request) error {
			requests = append(requests, fmt.Sprintf("%s", req.Keys))
			return nil
		}
		defer w.run()()
		w.putObject(newPod("a", withPullSecrets("login", "old")))
		advance(pullSecretsTimeout / 4)
		if len(requests) > 0 {
			t.Fatalf("pulled with %s before the Secret arrived", requests)
		}
		w.node.UpdatePodConfig(secretUpdate("login", corev1.SecretTypeDockerConfigJson, corev1.DockerConfigJsonKey, "new style"))
		w.node.UpdatePodConfig(secretUpdate("old", corev1.SecretTypeDockercfg, corev1.DockerConfigKey, "old style"))
		advance(pullSecretsTimeout / 4)
		if want := []string{"[new style old style]"}; !slices.Equal(requests, want) {
			t.Errorf("pulled with %s, want %s", requests, want)
		}
		w.node.UpdatePodConfig(secretUpdate("other", corev1.SecretTypeOpaque, "password", "not for registries"))
		w.putObject(newPod("b", withPullSecrets("none", "other", "login")))
		advance(pullSecretsTimeout + time.Second)
		if len(requests) != 2 || requests[1] != "[new style]" {
			t.Errorf("pulled with %s, want only the available Secret", requests)
		}
		if got := w.reasons(t, "b"); !slices.Contains(got, "FailedToRetrieveImagePullSecret") {
			t.Errorf("events = %v, want FailedToRetrieveImagePullSecret", got)
		}
	})
}

func TestPullIgnoresSecretWithoutName(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, containertest.RunForever)
		pulls := 0
		w.ensure = func(imagepull.Request) error {
			pulls++
			return nil
		}
		defer w.run()()

		w.putObject(newPod("a", withPullSecrets("")))
		advance(pullSecretsTimeout / 4)
		if pulls != 1 {
			t.Errorf("got %d pulls, want one without a delay", pulls)
		}
	})
}

// Changed credentials bypass the pull backoff.
func TestNewCredentialsBypassBackoff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, containertest.RunForever)
		tries := 0
		w.ensure = func(req imagepull.Request) error {
			tries++
			if len(req.Keys) == 1 && string(req.Keys[0]) == "right" {
				return nil
			}
			return &imagepull.Error{Reason: "ErrImagePull", Err: errors.New("unauthorized")}
		}
		defer w.run()()
		w.node.UpdatePodConfig(secretUpdate("login", corev1.SecretTypeDockerConfigJson, corev1.DockerConfigJsonKey, "wrong"))
		w.putObject(newPod("a", withPullSecrets("login")))
		advance(5 * time.Minute)
		before := tries
		w.node.UpdatePodConfig(secretUpdate("another", corev1.SecretTypeDockerConfigJson, corev1.DockerConfigJsonKey, "right"))
		advance(100 * time.Millisecond)
		if tries != before {
			t.Errorf("an update of an unrelated Secret triggered a retry")
		}
		w.node.UpdatePodConfig(secretUpdate("login", corev1.SecretTypeDockerConfigJson, corev1.DockerConfigJsonKey, "right"))
		advance(time.Second)
		if tries != before+1 || len(w.running("a")) != 1 {
			t.Errorf("%d more attempts, %d running containers; want 1 and 1", tries-before, len(w.running("a")))
		}
	})
}
