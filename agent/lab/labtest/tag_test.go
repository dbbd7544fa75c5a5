//go:build lab

package labtest

import (
	"fmt"
	"slices"
	"testing"
)

// runPolicy creates a Deployment with the given image and pull policy.
func (l *lab) runPolicy(name, ref, policy string) {
	l.Helper()
	l.apply(fmt.Sprintf(`{apiVersion: apps/v1, kind: Deployment, metadata: {name: %[1]s}, spec: {replicas: 1, selector: {matchLabels: {app: %[1]s}},
  template: {metadata: {labels: {app: %[1]s}}, spec: {containers: [{name: c, image: %[2]q, imagePullPolicy: %[3]s}]}}}}`, name, ref, policy), "--timeout", "1m")
}

// imageIDs returns the distinct image IDs of a Deployment's Pods, and their total restart count.
func (l *lab) imageIDs(app string) (ids []string, restarts int32) {
	l.Helper()
	for _, p := range l.pods("app=" + app) {
		s := firstStatus(&p)
		ids = append(ids, s.ImageID)
		restarts += s.RestartCount
	}
	slices.Sort(ids)
	return slices.Compact(ids), restarts
}

// Moving a tag in the registry does not affect running Pods. A new Deployment with the policy
// Always gets the new image. While the registry is down, Pods use the last known image, and an
// Event reports that the registry is unreachable.
func TestMovedTag(t *testing.T) {
	r := countingRegistry(t)
	ref, _ := r.sleeper(t, "tag:1", 1, 1)
	l := startLab(t, 3)
	l.runPolicy("old", ref, "IfNotPresent")
	old, _ := l.imageIDs("old")
	r.sleeper(t, "tag:1", 1, 1) // moves the tag to new random content
	l.runPolicy("keep", ref, "IfNotPresent")
	if got, _ := l.imageIDs("keep"); !slices.Equal(got, old) {
		t.Errorf("IfNotPresent runs %v, want the cached image %v", got, old)
	}
	l.runPolicy("fresh", ref, "Always")
	fresh, _ := l.imageIDs("fresh")
	if len(fresh) != 1 || slices.Equal(fresh, old) {
		t.Fatalf("Always runs %v, want an image other than %v", fresh, old)
	}
	if got, restarts := l.imageIDs("old"); !slices.Equal(got, old) || restarts != 0 {
		t.Errorf("the existing Deployment runs %v with %d restarts, want %v and 0", got, restarts, old)
	}
	r.Close()
	l.skein("scale", "deploy/fresh", "--replicas", "3", "--timeout", "1m")
	l.skein("scale", "deploy/keep", "--replicas", "2", "--timeout", "1m")
	if got, _ := l.imageIDs("fresh"); !slices.Equal(got, fresh) {
		t.Errorf("with the registry down Always runs %v, want %v", got, fresh)
	}
	l.awaitEvents("RegistryUnreachable")
	if got, _ := l.imageIDs("keep"); !slices.Equal(got, old) {
		t.Errorf("the scaled revision runs %v, want its original image %v", got, old)
	}
}
