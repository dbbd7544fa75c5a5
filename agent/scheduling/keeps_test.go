package scheduling

import "testing"

func TestATaintThatEndsNoPodLeavesThemThere(t *testing.T) {
	v := NewView()
	v.PutNode(Node{Name: "n1", Ready: true, Taints: []Taint{{Key: "team", Effect: NoSchedule}}})
	v.PutNode(Node{Name: "n2", Ready: true, Taints: []Taint{{Key: "team", Effect: NoExecute}}})
	if v.Belongs("n1", &Shape{}) || !v.Keeps("n1", &Shape{}) || v.Keeps("n2", &Shape{}) || v.Keeps("n1", &Shape{Selector: map[string]string{"a": "b"}}) {
		t.Error("a node that keeps new Pods out is to keep those that it has, one that ends them is not")
	}
	team := &Shape{Rules: NewRules(Rules{Tolerations: []Toleration{{Key: "team", Op: Exists, Seconds: -1}}})}
	if !v.Belongs("n2", team) || !v.Opens("n2", team) || v.Opens("n1", &Shape{}) {
		t.Error("who tolerates a taint is to be let in")
	}
}
