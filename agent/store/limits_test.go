package store

import (
	"errors"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/quota"
	"github.com/skein-dev/skein/consensus/state"
)

func limitRange(limits string) string {
	return "{apiVersion: v1, kind: LimitRange, metadata: {name: team}, spec: {limits: [" + limits + "]}}"
}

func deployment(name, resources string) string {
	return strings.NewReplacer("NAME", name, "RESOURCES", resources).Replace(
		"{apiVersion: apps/v1, kind: Deployment, metadata: {name: NAME}, spec: {selector: {matchLabels: {app: NAME}}, template: {metadata: {labels: {app: NAME}}, spec: {containers: [{name: front, image: i, resources: {RESOURCES}}]}}}}")
}

// apply applies manifests and returns the warnings for the last one.
func apply(t *testing.T, s *Store, texts ...string) []string {
	t.Helper()
	done, err := s.Apply(t.Context(), admin, manifests(t, strings.Join(texts, "\n---\n")), ApplyOptions{})
	if err != nil {
		t.Fatal(err)
	}
	return done.Results[len(texts)-1].Warnings
}

func TestLimitRangeWarnings(t *testing.T) {
	const by = `limitrange "team" in namespace default `
	for name, tt := range map[string]struct {
		limits string
		want   []string
	}{
		"max only": {"{type: Container, max: {memory: 2Gi}}", []string{
			"limitrange/team: a container that does not specify memory will request the maximum (2Gi), " +
				"so nodes will fill up quickly; set a lower default and defaultRequest",
			"deployment/large: new Pods will not start: " + by + "allows a container at most 2Gi of memory, but container front specifies 4Gi",
		}},
		"with defaults": {"{type: Container, max: {memory: 4Gi}, default: {memory: 512Mi}}", nil},
		"contradictory": {"{type: Container, default: {memory: 512Mi}, defaultRequest: {memory: 64Mi}, maxLimitRequestRatio: {memory: 2}}", []string{
			"limitrange/team: containers that specify no resources will be rejected: " + by + "allows a container a memory limit of at most 2 times its request, but container NAME has a limit of 512Mi and a request of 64Mi",
		}},
	} {
		t.Run(name, func(t *testing.T) {
			s := newStore()
			apply(t, s, deployment("large", "limits: {memory: 4Gi}"), deployment("small", ""))
			got := apply(t, s, limitRange(tt.limits))
			if name == "contradictory" { // ignore the same warning for the Deployments
				got = got[:1]
			}
			if !slices.Equal(got, tt.want) {
				t.Errorf("warnings = %q, want %q", got, tt.want)
			}
		})
	}
}

func TestLimitRangeSatisfiesQuota(t *testing.T) {
	s := newStore()
	bounded := strings.Replace(teamQuota, "configmaps: 3, ", "", 1)
	const want = `deployment/web: its Pods will not start: quota "team" in namespace default constrains limits.memory, but container front sets none: add resources.limits.memory`
	if got := apply(t, s, bounded, deployment("web", "")); len(got) != 1 || got[0] != want {
		t.Errorf("quota in the same file: got %q, want %q", got, want)
	}
	if got := apply(t, s, limitRange("{type: Container, default: {memory: 512Mi}}"), deployment("web", "requests: {cpu: 1}")); len(got) != 0 {
		t.Errorf("with a default limit: warnings = %q, want none", got)
	}
}

func TestLimitRangeRejectsPodsAndClaims(t *testing.T) {
	s := newStore()
	apply(t, s, limitRange("{type: Container, max: {memory: 2Gi}, default: {memory: 512Mi}}, {type: PersistentVolumeClaim, max: {storage: 5Gi}}"))
	pod := func(resources string) string {
		return "{apiVersion: v1, kind: Pod, metadata: {name: one}, spec: {containers: [{name: c, image: i, resources: {" + resources + "}}]}}"
	}
	claim := func(size string) string {
		return "{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: " + size + "}}}}"
	}
	apply(t, s, claim("4Gi"))
	for text, want := range map[string]string{
		pod("requests: {memory: 3Gi}"): `pod/one: limitrange "team" in namespace default allows a container at most 2Gi of memory, but container c specifies 3Gi; nothing was changed`,
		claim("6Gi"):                   `persistentvolumeclaim/data: limitrange "team" in namespace default allows claims of at most 5Gi, but this one requests 6Gi; nothing was changed`,
	} {
		_, err := s.Apply(t.Context(), admin, manifests(t, text), ApplyOptions{})
		var storeErr *Error
		if !errors.As(err, &storeErr) || storeErr.Reason != Forbidden || storeErr.Message != want {
			t.Errorf("Apply() = %v, want %s", err, want)
		}
	}
	apply(t, s, pod("requests: {memory: 1Gi}"))
	row, _ := s.state().Get(state.Key{Kind: object.KindPod, Namespace: DefaultNamespace, Name: "one"})
	p, err := object.Decode[corev1.Pod](row)
	if err != nil || p.Spec.Containers[0].Resources.Limits.Memory().String() != "1Gi" || quota.LimitedBy(p, "c", "limits.memory") != "team" {
		t.Errorf("Pod without a limit: resources = %v, error %v; want a memory limit of 1Gi from the LimitRange", p.Spec.Containers[0].Resources, err)
	}
	apply(t, s, limitRange("{type: Container, max: {memory: 512Mi}}")) // affects only new Pods
	done, err := s.Apply(t.Context(), admin, manifests(t, pod("requests: {memory: 1Gi}")), ApplyOptions{})
	if err != nil || done.Results[0].Action != manifest.Unchanged {
		t.Errorf("second Apply() = %v, %v; want unchanged", done, err)
	}
}

func TestMissingPriorityClassWarning(t *testing.T) {
	s := newStore()
	web := func(class string) string {
		return strings.Replace(deployment("web", ""), "spec: {containers", "spec: {priorityClassName: "+class+", containers", 1)
	}
	const want = "deployment/web: its Pods will not start: priorityclass urgent does not exist; create it, " +
		"or remove priorityClassName"
	if got := apply(t, s, web("urgent")); len(got) != 1 || got[0] != want {
		t.Errorf("warnings = %q, want %q", got, want)
	}
	class := "{apiVersion: scheduling.k8s.io/v1, kind: PriorityClass, metadata: {name: high}, value: 10}"
	if got := append(apply(t, s, web("system-node-critical")), apply(t, s, class, web("high"))...); len(got) != 0 {
		t.Errorf("existing classes: warnings = %q, want none", got)
	}
}
