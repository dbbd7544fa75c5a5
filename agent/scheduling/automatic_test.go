package scheduling

import (
	"strconv"
	"testing"
)

func TestNewMirroredVolumePrefersSupportingNode(t *testing.T) {
	v := NewView()
	v.PutNode(Node{Name: "n1", CPU: 1000, Memory: gi, Disk: 100 * gi, Pods: 10, Ready: true, NoMirrors: true})
	v.PutNode(Node{Name: "n2", CPU: 1000, Memory: gi, Disk: 10 * gi, Pods: 10, Ready: true})
	pod := func(name, owner string, c Claim) Pod {
		v.PutClaim(name, c)
		return Pod{Key: name, Owner: owner, Shape: &Shape{Claims: []string{name}}}
	}

	if got := Choose(v, []Pod{pod("a/directory", "", Claim{Size: 5 * gi})})[0]; got.Node != "n1" {
		t.Errorf("a directory went to %q, want n1, which is emptier", got.Node)
	}
	for _, c := range []Claim{{Size: 5 * gi, ThinSize: 64 << 20}, {Size: 5 * gi, Image: true}} {
		got := Choose(v, []Pod{pod("a/mirrored", "", c)})[0]
		if got.Node != "n2" || got.Decided() != "it supports mirrored volumes" {
			t.Errorf("%+v went to %q because %s, want n2", c, got.Node, got.Decided())
		}
	}

	// Spreading a workload matters more.
	small := Claim{Size: gi, ThinSize: 64 << 20}
	if got := Choose(v, []Pod{pod("a/db-0", "db", small), pod("a/db-1", "db", small)}); got[0].Node == got[1].Node {
		t.Errorf("both replicas went to %q", got[0].Node)
	}
}

func TestAutomaticVolumeDoesNotWaitForRoom(t *testing.T) {
	v := NewView()
	for name, disk := range map[string]int64{"n1": 8 * gi, "n2": 100 * gi, "n3": 8 * gi} {
		v.PutNode(Node{Name: name, CPU: 1000, Memory: gi, Disk: disk, Pods: 100, Ready: true})
	}

	v.PutClaim("a/large", Claim{Size: 99 * gi, ThinSize: 64 << 20})
	if got := Choose(v, []Pod{{Key: "large", Shape: &Shape{Claims: []string{"a/large"}}}})[0]; got.Node != "n2" {
		t.Errorf("got node %q, want n2, where a directory would be", got.Node)
	}

	var pods []Pod
	for i := range 30 {
		key := "a/" + strconv.Itoa(i)
		v.PutClaim(key, Claim{Size: 10 * gi, ThinSize: 64 << 20})
		pods = append(pods, Pod{Key: key, Shape: &Shape{Claims: []string{key}}})
	}
	for i, choice := range Choose(v, pods) {
		if choice.Refused != nil {
			t.Errorf("Pod %d: %s", i, choice.Refused)
		}
	}
}
