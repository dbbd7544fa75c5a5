package store

import (
	"errors"
	"fmt"
	"strings"
	"testing"
)

func TestOversizedWorkloadsAreRejected(t *testing.T) {
	t.Parallel()
	template := func(policy string, size int) string {
		return fmt.Sprintf("template: {metadata: {labels: {a: b}}, spec: {restartPolicy: %s, containers: [{name: c, image: i, args: [%s]}]}}", policy, strings.Repeat("a", size))
	}
	workload := func(kind string, size int) string {
		version, spec := "apps/v1", "selector: {matchLabels: {a: b}}, "+template("Always", size)
		switch kind {
		case "Job":
			version, spec = "batch/v1", template("Never", size)
		case "CronJob":
			version, spec = "batch/v1", "schedule: '@daily', jobTemplate: {spec: {"+template("Never", size)+"}}"
		}
		return fmt.Sprintf("# YAML\n{apiVersion: %s, kind: %s, metadata: {name: a}, spec: {%s}}", version, kind, spec)
	}
	for _, kind := range []string{"Deployment", "StatefulSet", "DaemonSet", "ReplicaSet", "Job", "CronJob"} {
		_, err := newStore().Apply(t.Context(), Writer{}, manifests(t, workload(kind, 512<<10)), ApplyOptions{})
		if refused := new(Error); !errors.As(err, &refused) || refused.Reason != Invalid || !strings.Contains(err.Error(), "the limit is 512 KiB") {
			t.Errorf("%s: got %v, want an error that names the limit", kind, err)
		}
	}
	s := newStore()
	if _, err := s.Apply(t.Context(), Writer{}, manifests(t, workload("DaemonSet", 510<<10)), ApplyOptions{}); err != nil {
		t.Errorf("below the limit: %v", err)
	}

	old := manifests(t, workload("Deployment", 600<<10))[0].Object // stored by an earlier release
	old.SetUID("old")
	put(t, s, old, 0)
	scaled := strings.Replace(workload("Deployment", 600<<10), "selector:", "replicas: 10, selector:", 1)
	if _, err := s.Apply(t.Context(), Writer{}, manifests(t, scaled), ApplyOptions{}); err != nil {
		t.Errorf("scaling an oversized Deployment: %v", err)
	}
	if _, err := s.Apply(t.Context(), Writer{}, manifests(t, workload("Deployment", 601<<10)), ApplyOptions{}); err == nil {
		t.Error("an oversized Deployment may grow")
	}
}
