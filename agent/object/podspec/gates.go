package podspec

import (
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/skein-dev/skein/agent/object/schema"
)

// GatedText explains that scheduling gates hold a Pod back. It returns "" if there are none.
func GatedText(s *corev1.PodSpec) string {
	if len(s.SchedulingGates) == 0 {
		return ""
	}
	names := make([]string, len(s.SchedulingGates))
	for i, gate := range s.SchedulingGates {
		names[i] = gate.Name
	}
	return "waiting for the removal of its scheduling gates: " + strings.Join(names, ", ")
}

// ClosedReadinessGate describes the first readiness gate of a Pod whose condition is not True. It
// returns "" if there is none.
func ClosedReadinessGate(p *corev1.Pod) string {
	if len(p.Spec.ReadinessGates) == 0 {
		return ""
	}
	statuses := make(map[corev1.PodConditionType]corev1.ConditionStatus, len(p.Status.Conditions))
	for _, c := range p.Status.Conditions {
		statuses[c.Type] = c.Status
	}
	for _, gate := range p.Spec.ReadinessGates {
		if status, ok := statuses[gate.ConditionType]; !ok {
			return "the condition of readiness gate " + string(gate.ConditionType) + " is not set"
		} else if status != corev1.ConditionTrue {
			return "the condition of readiness gate " + string(gate.ConditionType) + " is " + schema.Clip(string(status))
		}
	}
	return ""
}

func (p *specValidator) gates(s *corev1.PodSpec, path string) {
	for i, gate := range s.ReadinessGates {
		name := string(gate.ConditionType)
		p.Each(schema.Indexed(path+".readinessGates", i)+".conditionType", name, validation.IsQualifiedName(name))
	}
	seen := map[string]bool{}
	for i, gate := range s.SchedulingGates {
		at := schema.Indexed(path+".schedulingGates", i) + ".name"
		p.Each(at, gate.Name, validation.IsQualifiedName(gate.Name))
		if seen[gate.Name] {
			p.Add(at, "duplicate name %q", schema.Clip(gate.Name))
		}
		seen[gate.Name] = true
	}
	if s.NodeName != "" && len(s.SchedulingGates) > 0 {
		p.Add(path+".nodeName", "cannot be set until all schedulingGates have been removed")
	}
}
