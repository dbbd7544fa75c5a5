package scheduling

import (
	"strconv"
	"strings"
	"testing"

	"github.com/skein-dev/skein/agent/scheduling/ledger"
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
	bind := func(name, node string, size int64) {
		v.PutClaim(name, Claim{Node: node})
		v.Disks.Put(name, ledger.Share{Node: node, Kind: ledger.Directory, Bytes: size * gi})
	}
	setFree := func(node string, free int64) {
		v.Disks.Measure(node, ledger.Measurement{Source: ledger.Poll, Free: free * gi})
	}
	large := claim("a/large", 60)
	place("n1", large)
	place("n1 0/3 nodes fit: 3 with insufficient disk for a new volume (persistentvolumeclaim "+
		"a/other requests 60Gi, most free 50Gi on n2); a request of 50Gi storage in its claims "+
		"would fit on n2: \"skein patch pvc other -n a -p 'spec: {resources: {requests: {storage: 50Gi}}}'\"", large, claim("a/other", 60)) // one pass does not commit the same space twice

	bind("a/large", "n1", 60)
	place("n1", large)                // an existing volume needs no more space
	place("n2", claim("a/small", 39)) // emptier than n1 would be

	setFree("n1", 70) // other files fill the disk
	setFree("n2", 20)
	place("n3", claim("a/small", 39))
	generation := v.Generation()
	setFree("n2", 45)
	if v.Generation() == generation {
		t.Error("more free space did not change the generation while a claim is pending")
	}
	bind("a/new", "n3", 30)
	place("n2", claim("a/small", 39))
	v.Disks.Put("a/new")
	setFree("n2", 5)
	place("n3", claim("a/small", 39))
}

func TestUnsizedVolumePrefersRoomButNeedsNone(t *testing.T) {
	for _, roomiest := range []string{"n1", "n2"} {
		v := NewView()
		for _, name := range []string{"n1", "n2"} {
			v.PutNode(Node{Name: name, CPU: 1000, Memory: gi, Disk: 100 * gi, Pods: 10, Ready: true})
			v.Disks.Measure(name, ledger.Measurement{Source: ledger.Poll, Free: 15 * gi})
		}
		v.Disks.Measure(roomiest, ledger.Measurement{Source: ledger.Poll, Free: 80 * gi})
		v.PutClaim("a/data", Claim{Unsized: true})
		pods := []Pod{{Key: "p", Shape: &Shape{Claims: []string{"a/data"}}}}

		if got := Choose(v, pods)[0].Node; got != roomiest {
			t.Errorf("Choose() = %q, want %s", got, roomiest)
		}

		for _, name := range []string{"n1", "n2"} {
			v.Disks.Put("on-"+name, ledger.Share{Node: name, Kind: ledger.Directory, Bytes: 100 * gi})
		}
		if refused := Choose(v, pods)[0].Refused; refused != nil {
			t.Errorf("with all space promised to other claims: %v", refused)
		}
	}
}

func TestUnknownDiskSizeAcceptsVolumes(t *testing.T) {
	v := NewView()
	v.PutNode(Node{Name: "n1", CPU: 1000, Memory: gi, Pods: 10, Ready: true})
	v.PutClaim("a/b", Claim{Size: 60 * gi})
	if c := Choose(v, []Pod{{Key: "p", Shape: &Shape{Claims: []string{"a/b"}}}})[0]; c.Node != "n1" {
		t.Errorf("Choose() refused the Pod: %v; want node n1", c.Refused)
	}
}

// smallDisks returns a view of nodes that each have room for two images of 6 GiB, or three without
// the headroom.
func smallDisks(nodes ...string) *View {
	v := NewView()
	for _, name := range nodes {
		v.PutNode(Node{Name: name, CPU: 1000, Memory: gi, Disk: 18 * gi, Pods: 10, Ready: true})
		v.Disks.Measure(name, ledger.Measurement{Source: ledger.Report, Size: 20 * gi, Free: 19 * gi})
	}
	return v
}

// placeClaims schedules n Pods that each have a new claim, and returns how many fit.
func placeClaims(v *View, n int, claim Claim) (placed int, refusal string) {
	var pods []Pod
	for i := range n {
		key := "a/" + strconv.Itoa(i)
		v.PutClaim(key, claim)
		pods = append(pods, Pod{Key: key, Shape: &Shape{Claims: []string{key}}})
	}

	for _, choice := range Choose(v, pods) {
		if choice.Refused != nil {
			refusal = choice.Refused.String()
		} else {
			placed++
		}
	}
	return placed, refusal
}

func TestBurstOfClaims(t *testing.T) {
	mirrored := Claim{Size: 6 * gi, Image: true, Mirror: true}
	three := []string{"n1", "n2", "n3"}
	for name, tt := range map[string]struct {
		nodes []string
		claim Claim
		want  int
	}{
		"directories may use the headroom": {three, Claim{Size: 6 * gi}, 9},
		"images may not":                   {three, Claim{Size: 6 * gi, Image: true}, 6},
		"mirrors count":                    {three, mirrored, 3},
		"a small cluster has no mirrors":   {three[:2], mirrored, 4},
	} {
		v := smallDisks(tt.nodes...)
		for range 2 { // Choose leaves the view unchanged
			if got, _ := placeClaims(v, 12, tt.claim); got != tt.want {
				t.Errorf("%s: %d claims fit, want %d", name, got, tt.want)
			}
		}
	}
}

func TestMirrorNeedsRoomOnAnotherNode(t *testing.T) {
	mirrored := Claim{Size: 6 * gi, Image: true, Mirror: true}
	v := smallDisks("n1", "n2", "n3")
	v.Disks.Put("large", ledger.Share{Node: "n2", Kind: ledger.Primary, Bytes: 15 * gi}, ledger.Share{Node: "n3", Kind: ledger.Mirror, Bytes: 15 * gi})

	const want = "a/0 requests 6Gi on each of two nodes, most free 2Gi on n1 and another node"
	if placed, refusal := placeClaims(v, 1, mirrored); placed != 0 || !strings.Contains(refusal, want) {
		t.Errorf("%d claims fit, and the refusal is %q; want none, and %q", placed, refusal, want)
	}

	// The mirror can wait for a node that is cordoned.
	v.PutNode(Node{Name: "n4", Disk: 18 * gi, Ready: true, Cordoned: true})
	if placed, refusal := placeClaims(v, 1, mirrored); placed != 1 {
		t.Errorf("with room on a cordoned node, the claim is refused: %s", refusal)
	}
}

func TestUnplacedMirrorKeepsItsRoom(t *testing.T) {
	v := smallDisks("n1", "n2", "n3")
	v.Disks.Put("new", ledger.Share{Node: "n1", Kind: ledger.Primary, Bytes: 6 * gi}, ledger.Share{Node: "n1", Kind: ledger.UnplacedMirror, Bytes: 6 * gi})
	if got, _ := placeClaims(v, 6, Claim{Size: 6 * gi, Image: true}); got != 4 {
		t.Errorf("%d images fit beside a new volume and its mirror, want 4", got)
	}
}
