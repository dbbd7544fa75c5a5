package scheduling

import "testing"

func TestKeepsWithTaints(t *testing.T) {
	v := NewView()
	v.PutNode(Node{Name: "n1", Ready: true, Taints: []Taint{{Key: "team", Effect: NoSchedule}}})
	v.PutNode(Node{Name: "n2", Ready: true, Taints: []Taint{{Key: "team", Effect: NoExecute}}})
	if v.Belongs("n1", &Shape{}) || !v.Keeps("n1", &Shape{}) || v.Keeps("n2", &Shape{}) || v.Keeps("n1", &Shape{Selector: map[string]string{"a": "b"}}) {
		t.Error("want a NoSchedule taint to keep running Pods, and a NoExecute taint or a selector mismatch not to")
	}
	team := &Shape{Rules: NewRules(Rules{Tolerations: []Toleration{{Key: "team", Op: Exists, Seconds: -1}}})}
	if !v.Belongs("n2", team) || !v.Accepts("n2", team) || v.Accepts("n1", &Shape{}) {
		t.Error("want a tainted node to accept only Pods that tolerate the taint")
	}
}
