package cache

import (
	"encoding/json"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/scheduling"
)

// Package scheduling tests the effect of each rule. This test checks that the Pod's fields become
// those rules.
func TestRulesOfReadsEveryField(t *testing.T) {
	const (
		term = `{"topologyKey": "zone", "namespaces": ["shop"], "matchLabelKeys": ["version"], "mismatchLabelKeys": ["tenant"],
			"labelSelector": {"matchLabels": {"app": "db"}}, "namespaceSelector": {"matchExpressions": [{"key": "team", "operator": "NotIn", "values": ["a"]}]}}`
		peers = `{"requiredDuringSchedulingIgnoredDuringExecution": [` + term + `], "preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 7, "podAffinityTerm": ` + term + `}]}`
		nodes = `{"matchExpressions": [{"key": "disk", "operator": "Exists"}], "matchFields": [{"key": "metadata.name", "operator": "NotIn", "values": ["n1"]}]}`
	)
	var spec corev1.PodSpec
	if err := json.Unmarshal([]byte(`{
		"affinity": {"podAffinity": `+peers+`, "podAntiAffinity": `+peers+`, "nodeAffinity": {
			"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [`+nodes+`]},
			"preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 3, "preference": `+nodes+`}]}},
		"tolerations": [{"key": "gpu", "operator": "Equal", "value": "yes", "effect": "NoExecute", "tolerationSeconds": 60}],
		"topologySpreadConstraints": [{"maxSkew": 2, "minDomains": 3, "topologyKey": "zone", "whenUnsatisfiable": "ScheduleAnyway",
			"nodeAffinityPolicy": "Ignore", "nodeTaintsPolicy": "Honor", "matchLabelKeys": ["version"], "labelSelector": {"matchLabels": {"app": "db"}}}]
	}`), &spec); err != nil {
		t.Fatal(err)
	}
	db := []scheduling.Match{{Key: "app", Op: scheduling.In, Values: []string{"db"}}}
	peer := scheduling.AffinityTerm{Topology: "zone", Peers: scheduling.Peers{
		Labels: db, Namespaces: []string{"shop"}, Same: []string{"version"}, Differ: []string{"tenant"},
		ByLabels: true, In: []scheduling.Match{{Key: "team", Op: scheduling.NotIn, Values: []string{"a"}}},
	}}
	node := scheduling.Term{
		Labels: []scheduling.Match{{Key: "disk", Op: scheduling.Exists}},
		Names:  []scheduling.Match{{Key: "metadata.name", Op: scheduling.NotIn, Values: []string{"n1"}}},
	}
	want := &scheduling.Rules{
		Affinity: []scheduling.Term{node}, Preferred: []scheduling.PreferredTerm{{Weight: 3, Term: node}},
		Near: []scheduling.AffinityTerm{peer}, Apart: []scheduling.AffinityTerm{peer},
		Weighted:    []scheduling.WeightedAffinityTerm{{Weight: 7, AffinityTerm: peer}, {Weight: -7, AffinityTerm: peer}},
		Tolerations: []scheduling.Toleration{{Key: "gpu", Op: scheduling.In, Value: "yes", Effect: scheduling.NoExecute, Seconds: 60}},
		Spreads: []scheduling.Spread{{
			AffinityTerm: scheduling.AffinityTerm{Topology: "zone", Peers: scheduling.Peers{Labels: db, Same: []string{"version"}}},
			MaxSkew:      2, MinDomains: 3, Soft: true, AllNodes: true, Tolerated: true,
		}},
	}
	if diff := cmp.Diff(want, ShapeOf(&spec).Rules, cmpopts.IgnoreUnexported(scheduling.Rules{})); diff != "" {
		t.Errorf("rules (-want +got):\n%s", diff)
	}
}
