package scheduling

import "testing"

func TestBelongs(t *testing.T) {
	v := NewView()
	v.PutNode(Node{Name: "n1", Labels: map[string]string{"disk": "ssd"}, Ready: true, Pods: 1})
	v.PutNode(Node{Name: "n2", Ready: true, Pods: 1})
	v.PutNode(Node{Name: "n3", Labels: map[string]string{"disk": "ssd"}, Cordoned: true, Unfit: true})
	for _, c := range []struct {
		node  string
		shape Shape
		want  bool
	}{
		{"n1", Shape{}, true},
		{"n1", Shape{Selector: map[string]string{"disk": "ssd"}, Memory: 1 << 40}, true},
		{"n2", Shape{Selector: map[string]string{"disk": "ssd"}}, false},
		{"n3", Shape{Selector: map[string]string{"disk": "ssd"}}, true},
		{"n1", Shape{Pin: "n2"}, false},
		{"n2", Shape{Absent: "Insufficient example.com/gpu"}, true}, // its Pods are created and stay pending
		{"n4", Shape{}, false},
	} {
		if got := v.Belongs(c.node, &c.shape); got != c.want {
			t.Errorf("Belongs(%s, %+v) = %t, want %t", c.node, c.shape, got, c.want)
		}
	}
}
