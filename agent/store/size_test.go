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
		version := "apps/v1"
		spec := "selector: {matchLabels: {a: b}}, " + template("Always", size)
		switch kind {
		case "Job":
			version = "batch/v1"
			spec = template("Never", size)
		case "CronJob":
			version = "batch/v1"
			spec = "schedule: '@daily', jobTemplate: {spec: {" + template("Never", size) + "}}"
		}
		return fmt.Sprintf("# YAML\n{apiVersion: %s, kind: %s, metadata: {name: a}, spec: {%s}}", version, kind, spec)
	}
	for _, kind := range []string{"Deployment", "StatefulSet", "DaemonSet", "ReplicaSet", "Job", "CronJob"} {
		_, err := newStore().Apply(t.Context(), admin, manifests(t, workload(kind, 1280<<10)), ApplyOptions{})
		if storeErr := new(Error); !errors.As(err, &storeErr) || storeErr.Reason != Invalid || !strings.Contains(err.Error(), "the limit is 1280 KiB") {
			t.Errorf("%s: got %v, want an error that names the limit", kind, err)
		}
	}
	s := newStore()
	for size, warnings := range map[int]int{510 << 10: 0, 1270 << 10: 1} {
		done, err := newStore().Apply(t.Context(), admin, manifests(t, workload("DaemonSet", size)), ApplyOptions{})
		if err != nil || strings.Count(strings.Join(done.Results[0].Warnings, ""), "an update might not complete") != warnings {
			t.Errorf("%d bytes: got error %v, want %d warnings", size, err, warnings)
		}
	}

	old := manifests(t, workload("Deployment", 1300<<10))[0].Object // stored by an earlier release
	old.SetUID("old")
	put(t, s, old, 0)
	scaled := strings.Replace(workload("Deployment", 1300<<10), "selector:", "replicas: 10, selector:", 1)
	if _, err := s.Apply(t.Context(), admin, manifests(t, scaled), ApplyOptions{}); err != nil {
		t.Errorf("scaling an oversized Deployment: %v", err)
	}
	if _, err := s.Apply(t.Context(), admin, manifests(t, workload("Deployment", 1301<<10)), ApplyOptions{}); err == nil {
		t.Error("growing an oversized Deployment succeeded")
	}
}
