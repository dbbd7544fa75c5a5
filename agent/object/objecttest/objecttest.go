// Package objecttest provides fixtures and helpers for tests that work with API objects.
package objecttest

import (
	"crypto/sha256"
	"errors"
	"flag"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
)

// overhead is the number of bytes that sealing adds to a value.
const overhead = 1 + 12 + 16

// Sealer is a fake object.Sealer. It inverts every byte and adds a header as long as the real
// overhead.
type Sealer struct{ Other bool }

func (s Sealer) Seal(secret []byte, purpose string) ([]byte, error) {
	out := make([]byte, overhead, overhead+len(secret))
	copy(out, purpose[max(0, len(purpose)-overhead):])
	for _, b := range secret {
		out = append(out, ^b)
	}
	return out, nil
}

// ErrOtherKey is returned when unsealing a value that was sealed with another key.
var ErrOtherKey = errors.New("sealed with another key")

func (s Sealer) Unseal(sealed []byte, purpose string) ([]byte, error) {
	if want, _ := s.Seal(nil, purpose); s.Other || !slices.Equal(want, sealed[:overhead]) {
		return nil, ErrOtherKey
	}
	var out []byte
	for _, b := range sealed[overhead:] {
		out = append(out, ^b)
	}
	return out, nil
}

// Mark returns an unkeyed hash.
func (s Sealer) Mark(secret []byte, purpose string) ([]byte, error) {
	sum := sha256.Sum256([]byte("turner" + purpose + string(secret)))
	return sum[:], nil
}

// SecretRow returns the row of a sealed Secret.
func SecretRow(t *testing.T) *state.Row {
	t.Helper()
	s := &corev1.Secret{ObjectMeta: metav1.ObjectMeta{Name: "db", Namespace: "default", UID: "u", CreationTimestamp: Before(time.Hour)}}
	s.Type = corev1.SecretTypeBasicAuth
	s.Data = map[string][]byte{"password": []byte(SecretValue), "username": []byte("app")}
	sealed, err := object.SealSecret(s, nil, Sealer{})
	if err != nil {
		t.Fatal(err)
	}
	return Row(t, sealed, 1)
}

// Update is the flag that rewrites golden files.
var Update = flag.Bool("update", false, "rewrite golden files")

// Golden compares got with a file under testdata.
func Golden(t *testing.T, path, got string) {
	t.Helper()
	path = filepath.Join("testdata", path)
	if *Update {
		if err := os.WriteFile(path, []byte(got), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(string(want), got); diff != "" {
		t.Errorf("%s (-want +got):\n%s", path, diff)
	}
}

// Decode decodes a row, and fails the test on error.
func Decode(t testing.TB, row *state.Row) object.Object {
	t.Helper()
	obj, err := object.DecodeAny(row)
	if err != nil {
		t.Fatal(err)
	}
	return obj
}

// Endpoint returns an EndpointSlice endpoint with the given conditions.
func Endpoint(address string, ready, serving, terminating bool) discoveryv1.Endpoint {
	return discoveryv1.Endpoint{
		Addresses: []string{address}, Conditions: discoveryv1.EndpointConditions{Ready: &ready, Serving: &serving, Terminating: &terminating},
		TargetRef: &corev1.ObjectReference{Kind: object.KindPod, Name: "web-" + address[strings.LastIndexByte(address, '.')+1:]},
	}
}

// Before returns the time d before [Now].
func Before(d time.Duration) metav1.Time { return metav1.Time{Time: Now.Add(-d)} }

// Meta returns the metadata of an object with the given name and age.
func Meta(name string, age time.Duration) metav1.ObjectMeta {
	return metav1.ObjectMeta{Name: name, Namespace: "default", UID: types.UID("uid-" + name), CreationTimestamp: Before(age)}
}

// RunningPod returns a ready Pod on a node.
func RunningPod(name, node string) *corev1.Pod {
	p := &corev1.Pod{ObjectMeta: Meta(name, 3*time.Minute)}
	p.Labels = map[string]string{"app": "web", object.LabelTemplateHash: "7wb2hlbkjh"}
	p.OwnerReferences = []metav1.OwnerReference{object.ControllerRef(&object.Revision{ObjectMeta: Meta("web-7wb2hlbkjh", time.Hour)})}
	p.Spec = corev1.PodSpec{
		NodeName: node, RestartPolicy: corev1.RestartPolicyAlways,
		Containers: []corev1.Container{{Name: "web", Image: "skein/demo:v1", ImagePullPolicy: corev1.PullIfNotPresent}},
	}
	start := Before(2 * time.Minute)
	p.Status = corev1.PodStatus{
		Phase: corev1.PodRunning, PodIP: "10.64.0.2", HostIP: "192.0.2.1", StartTime: &start,
		Conditions: []corev1.PodCondition{
			{Type: corev1.PodReady, Status: corev1.ConditionTrue, LastTransitionTime: Before(90 * time.Second)},
			{Type: corev1.PodScheduled, Status: corev1.ConditionTrue, LastTransitionTime: Before(170 * time.Second)},
		},
		ContainerStatuses: []corev1.ContainerStatus{{
			Name: "web", Ready: true, ContainerID: "runc://uid.web.0", ImageID: "sha256:00",
			State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{StartedAt: start}},
		}},
	}
	return p
}

// Now is the fixed current time of tests.
var Now = time.Date(2026, 5, 1, 12, 0, 0, 0, time.UTC)

// Row encodes obj as a row with the given version.
func Row(t testing.TB, obj object.Object, version uint64) *state.Row {
	t.Helper()
	o, err := object.Encode(obj)
	if err != nil {
		t.Fatal(err)
	}
	row := state.RowOf(o)
	row.Version = version
	return row
}

// Edit replaces the first occurrence of from in text, and fails the test if there is none.
func Edit(t testing.TB, text, from, to string) string {
	t.Helper()
	if !strings.Contains(text, from) {
		t.Fatalf("%q not found", from)
	}
	return strings.Replace(text, from, to, 1)
}
