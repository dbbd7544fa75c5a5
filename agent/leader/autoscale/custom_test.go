package autoscale_test

import (
	"strings"
	"testing"
	"time"

	autoscalingv2 "k8s.io/api/autoscaling/v2"
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	"sigs.k8s.io/yaml"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
)

const fleets = `
metadata: {name: fleets.example.test, uid: crd}
spec:
  group: example.test
  scope: Namespaced
  names: &names {plural: fleets, singular: fleet, kind: Fleet, listKind: FleetList}
  versions:
    - name: v1
      served: true
      storage: true
      subresources: {scale: {specReplicasPath: .spec.size, statusReplicasPath: .status.size, labelSelectorPath: .status.selector}}
      schema:
        openAPIV3Schema:
          type: object
          properties:
            spec: {type: object, properties: {size: {type: integer, maximum: 4}}}
            status: {type: object, properties: {selector: {type: string}}}
status: {acceptedNames: *names, conditions: [{type: Established, status: "True"}]}
`

func TestScalesCustomObject(t *testing.T) {
	underLoad(t, leadertest.ThreeNodes, func(l *load) {
		definition := &apiextensionsv1.CustomResourceDefinition{}
		fleet := &object.Custom{Definition: "fleets.example.test"}
		for text, obj := range map[string]object.Object{
			fleets: definition,
			`{apiVersion: example.test/v1, kind: Fleet, metadata: {name: web, namespace: default, uid: f, generation: 1}, spec: {size: 1}, status: {selector: app=web}}`: fleet,
		} {
			if err := yaml.Unmarshal([]byte(text), obj); err != nil {
				l.T.Fatal(err)
			}
		}
		l.Put(definition)
		l.Put(fleet)
		l.PutReplicaSet("web", 1, "v1") // stands in for the operator's Pods
		l.autoscale("web", "web", 1, 10, func(a *autoscalingv2.HorizontalPodAutoscaler) {
			a.Spec.ScaleTargetRef.APIVersion = "example.test/v1"
			a.Spec.ScaleTargetRef.Kind = "Fleet"
		})
		for _, cores := range []float64{1.9, 9} { // the second load needs more Pods than the schema allows
			l.set("web", cores)
			l.Sleep(90 * time.Second)
			row, _ := l.Store.Get(state.Key{Kind: fleet.Definition, Namespace: "default", Name: "web"})
			if got := string(row.Body); !strings.Contains(got, `"size":4`) {
				l.T.Errorf("at %g cores the object is %s, want size 4\n%s", cores, got, l.condition("web", autoscalingv2.AbleToScale))
			}
		}
		if got := l.condition("web", autoscalingv2.AbleToScale); !strings.Contains(got, "less than or equal to 4") {
			l.T.Errorf("AbleToScale = %q, want the schema's refusal", got)
		}
	})
}
