package scheduling

import (
	"strings"
	"testing"
)

func TestNewVolumeNeedsDiskSpace(t *testing.T) {
	v := NewView()
	for name, disk := range map[string]int64{"n1": 100 * gi, "n2": 50 * gi, "n3": 50 * gi} {
		v.PutNode(Node{Name: name, CPU: 1000, Memory: gi, Disk: disk, Pods: 10, Ready: true})
	}
	claim := func(name string, size int64) Pod {
		v.PutClaim(name, Claim{Size: size * gi})
		return Pod{Key: name, Shape: &Shape{Claims: []string{name}}}
	}
	place := func(want string, pods ...Pod) {
		t.Helper()
		var got []string
		for _, c := range Choose(v, pods) {
			if c.Refused != nil {
				got = append(got, c.Refused.String())
			} else {
				got = append(got, c.Node)
			}
		}
		if text := strings.Join(got, " "); text != want {
			t.Errorf("Choose() = %s, want %s", text, want)
		}
	}
	large := claim("a/large", 60)
	place("n1", large)
	place("n1 0/3 nodes fit: 3 with insufficient disk for a new volume (persistentvolumeclaim "+
		"a/other requests 60Gi, most free 50Gi on n2); a request of 50Gi storage in its claims "+
		"would fit on n2: \"skein patch pvc other -n a -p 'spec: {resources: {requests: {storage: 50Gi}}}'\"", large, claim("a/other", 60)) // one pass does not commit the same space twice

	v.PutClaim("a/large", Claim{Node: "n1", Size: 60 * gi})
	place("n1", large)                // an existing volume needs no more space
	place("n2", claim("a/small", 39)) // emptier than n1 would be

	v.SetSpace("n1", 10*gi) // other files fill the disk
	v.SetSpace("n2", 20*gi)
	place("n3", claim("a/small", 39))
	generation := v.Generation()
	v.SetSpace("n2", 45*gi)
	if v.Generation() == generation {
		t.Error("more free space did not change the generation while a claim is pending")
	}
	v.PutClaim("a/new", Claim{Node: "n3", Size: 30 * gi})
	place("n2", claim("a/small", 39))
	v.RemoveClaim("a/new")
	v.SetSpace("n2", 5*gi)
	place("n3", claim("a/small", 39))
}

func TestUnknownDiskSizeAcceptsVolumes(t *testing.T) {
	v := NewView()
	v.PutNode(Node{Name: "n1", CPU: 1000, Memory: gi, Pods: 10, Ready: true})
	v.PutClaim("a/b", Claim{Size: 60 * gi})
	if c := Choose(v, []Pod{{Key: "p", Shape: &Shape{Claims: []string{"a/b"}}}})[0]; c.Node != "n1" {
		t.Errorf("Choose() refused the Pod: %v; want node n1", c.Refused)
	}
}
