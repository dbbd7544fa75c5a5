package manifest

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/skein-dev/skein/agent/object"
)

const oldTemplate = "template: {metadata: {labels: {app: web}}, spec: {containers: [{name: c, image: i:1}]}}"

// TestOldVersionDefaults compares each old manifest with its explicit equivalent in the current
// version.
func TestOldVersionDefaults(t *testing.T) {
	const selector = "selector: {matchLabels: {app: web}}, "
	tests := map[string]struct{ old, current, warning string }{
		"extensions Deployment": {
			"{apiVersion: extensions/v1beta1, kind: Deployment, metadata: {name: a}, spec: {" + oldTemplate + "}}",
			"{apiVersion: apps/v1, kind: Deployment, metadata: {name: a}, spec: {strategy: {rollingUpdate: {maxUnavailable: 1, maxSurge: 1}}, " + selector + oldTemplate + "}}",
			"t.yaml:1: deployment \"a\": apiVersion: extensions/v1beta1 is deprecated and was converted " +
				"to apps/v1 with the template's labels as the selector and maxUnavailable: 1 and maxSurge: 1",
		},
		"a Deployment with a strategy": {
			"{apiVersion: extensions/v1beta1, kind: Deployment, metadata: {name: a}, spec: {strategy: {type: Recreate}, " + selector + oldTemplate + "}}",
			"{apiVersion: apps/v1, kind: Deployment, metadata: {name: a}, spec: {strategy: {type: Recreate}, " + selector + oldTemplate + "}}",
			`t.yaml:1: deployment "a": apiVersion: extensions/v1beta1 is deprecated and was converted to apps/v1`,
		},
		"a StatefulSet": {
			"{apiVersion: apps/v1beta1, kind: StatefulSet, metadata: {name: a}, spec: {serviceName: a, " + oldTemplate + "}}",
			"{apiVersion: apps/v1, kind: StatefulSet, metadata: {name: a}, spec: {serviceName: a, updateStrategy: {type: OnDelete}, " + selector + oldTemplate + "}}",
			"t.yaml:1: statefulset \"a\": apiVersion: apps/v1beta1 is deprecated and was converted to " +
				"apps/v1 with the template's labels as the selector and updateStrategy: OnDelete",
		},
		"a CronJob": {
			"{apiVersion: batch/v1beta1, kind: CronJob, metadata: {name: a}, spec: {schedule: '@daily', jobTemplate: {spec: {template: {spec: {restartPolicy: Never, containers: [{name: c, image: i:1}]}}}}}}",
			"{apiVersion: batch/v1, kind: CronJob, metadata: {name: a}, spec: {schedule: '@daily', jobTemplate: {spec: {template: {spec: {restartPolicy: Never, containers: [{name: c, image: i:1}]}}}}}}",
			`t.yaml:1: cronjob "a": apiVersion: batch/v1beta1 is deprecated and was converted to batch/v1`,
		},
		"budget with an empty selector": {
			"{apiVersion: policy/v1beta1, kind: PodDisruptionBudget, metadata: {name: a}, spec: {minAvailable: 1, selector: {}}}",
			"{apiVersion: policy/v1, kind: PodDisruptionBudget, metadata: {name: a}, spec: {minAvailable: 1}}",
			"t.yaml:1: poddisruptionbudget \"a\": apiVersion: policy/v1beta1 is deprecated and was " +
				"converted to policy/v1 with an empty selector that matches no Pods",
		},
		"an autoscaler": {
			"{apiVersion: autoscaling/v2beta1, kind: HorizontalPodAutoscaler, metadata: {name: a}, spec: {maxReplicas: 3, scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: a}, metrics: [{type: Resource, resource: {name: cpu, targetAverageUtilization: 60}}]}}",
			"{apiVersion: autoscaling/v2, kind: HorizontalPodAutoscaler, metadata: {name: a}, spec: {maxReplicas: 3, scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: a}, metrics: [{type: Resource, resource: {name: cpu, target: {type: Utilization, averageUtilization: 60}}}]}}",
			"t.yaml:1: horizontalpodautoscaler \"a\": apiVersion: autoscaling/v2beta1 is deprecated and " +
				"was converted to autoscaling/v2",
		},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			var encoded [2]string
			for i, text := range []string{tt.old, tt.current} {
				all, err := Parse("t.yaml", []byte(text), "")
				if err != nil {
					t.Fatal(err)
				}
				body, err := json.Marshal(all[0].Object)
				if err != nil {
					t.Fatal(err)
				}
				encoded[i] = string(body)
				if warning := strings.Join(Warnings(all), "\n"); i == 0 && warning != tt.warning || i == 1 && warning != "" {
					t.Errorf("got warning %q, want %q", warning, tt.warning)
				}
			}
			if diff := cmp.Diff(encoded[1], encoded[0]); diff != "" {
				t.Errorf("(-current +old):\n%s", diff)
			}
		})
	}
}

func TestOldVersionsTable(t *testing.T) {
	for name, versions := range oldVersions {
		kind, ok := object.KindNamed(name)
		if !ok || !kind.Manifest {
			t.Errorf("%s is not a manifest kind", name)
		}
		if _, listed := versions[kind.APIVersion]; listed {
			t.Errorf("%s is the current version of %s", kind.APIVersion, name)
		}
	}
}

func TestOldVersionWarnsOnce(t *testing.T) {
	var b strings.Builder
	for _, name := range []string{"a", "b", "c"} {
		b.WriteString("---\n{apiVersion: apps/v1beta2, kind: Deployment, metadata: {name: " + name + "}, spec: {selector: {matchLabels: {app: web}}, " + oldTemplate + "}}\n")
	}
	all, err := Parse("t.yaml", []byte(b.String()), "")
	if err != nil {
		t.Fatal(err)
	}
	if warning := Warnings(all); len(warning) != 1 || !strings.Contains(warning[0], `deployment "a"`) {
		t.Errorf("got warnings %q, want a single one for Deployment a", warning)
	}
}
