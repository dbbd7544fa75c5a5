package manifest

import (
	"strings"
	"testing"

	policyv1 "k8s.io/api/policy/v1"

	"github.com/skein-dev/skein/agent/object/objecttest"
	"github.com/skein-dev/skein/agent/object/policy"
)

func TestBudgetErrors(t *testing.T) {
	checkErrors(t, "budget_errors.txt", objecttest.PodDisruptionBudget, []mutation{
		{"policy/v1", "policy/v2"},
		{"minAvailable: 2", "minAvailable: -1"},
		{"minAvailable: 2", "minAvailable: 101%"},
		{"minAvailable: 2", "maxUnavailable: some"},
		{"minAvailable: 2", "minAvalable: 2"},
		{"  minAvailable: 2\n", ""},
		{"minAvailable: 2", "minAvailable: 2\n  maxUnavailable: 1"},
		{"AlwaysAllow", "Never"},
		{"app: web", "'no good': web"},
	})
}

func TestBudgetDesiredHealthy(t *testing.T) {
	for _, tt := range []struct {
		spec     string
		expected int
		want     int
	}{
		{"minAvailable: 2", 5, 2},
		{"minAvailable: 50%", 5, 3},
		{"minAvailable: 100%", 5, 5},
		{"maxUnavailable: 1", 5, 4},
		{"maxUnavailable: 0", 5, 5},
		{"maxUnavailable: 50%", 5, 2},
		{"maxUnavailable: 9", 5, 0},
	} {
		m := parseOne(t, strings.Replace(objecttest.PodDisruptionBudget, "minAvailable: 2", tt.spec, 1))
		if got := policy.DesiredHealthy(&m.Object.(*policyv1.PodDisruptionBudget).Spec, tt.expected); got != tt.want {
			t.Errorf("DesiredHealthy with %s and %d Pods = %d, want %d", tt.spec, tt.expected, got, tt.want)
		}
	}
}

func TestBudgetUpdateIncrementsGeneration(t *testing.T) {
	row := stored(t, objecttest.PodDisruptionBudget)
	next, action, err := parseOne(t, objecttest.Edit(t, objecttest.PodDisruptionBudget, "minAvailable: 2", "minAvailable: 3")).Update(row)
	if err != nil || action != Configured || next.GetGeneration() != 2 {
		t.Errorf("got %s, %v, want generation 2", action, err)
	}
}
