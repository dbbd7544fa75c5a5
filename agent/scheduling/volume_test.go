package scheduling

import (
	"strings"
	"testing"
)

func TestPodFollowsClaimData(t *testing.T) {
	v := NewView()
	for _, name := range []string{"n1", "n2", "n3"} {
		v.PutNode(Node{Name: name, CPU: 1000, Memory: 1 << 30, Disk: 1 << 30, Pods: 10, Ready: true})
	}
	shape := &Shape{Claims: []string{"default/data"}}
	place := func(want string) {
		t.Helper()
		c := Choose(v, []Pod{{Key: "default/db", Shape: shape}})[0]
		got := c.Node
		if c.Refused != nil {
			got = c.Refused.String()
		}
		if got != want && !(strings.HasSuffix(want, "*") && strings.HasPrefix(got, strings.TrimSuffix(want, "*"))) {
			t.Errorf("Choose() = %s, want %s", got, want)
		}
	}
	place("0/3 nodes fit: 3 blocked by an unavailable claim (persistentvolumeclaim default/data not found)")
	generation := v.Generation()
	v.PutClaim("default/data", Claim{})
	if v.Generation() == generation {
		t.Error("adding the claim did not change the generation")
	}
	place("n*")
	v.PutClaim("default/data", Claim{Waits: "waits for a volume"})
	place("0/3 nodes fit: 3 blocked by an unavailable claim (persistentvolumeclaim default/data waits for a volume)")
	v.PutClaim("default/data", Claim{Node: "n2", Exclusive: true})
	place("n2")
	v.PutPod(Pod{Key: "default/old", Shape: shape, Node: "n2", Terminating: true})
	place("0/3 nodes fit: 2 without the volume's data (persistentvolumeclaim default/data is on n2), " +
		"1 blocked by a claim in use (persistentvolumeclaim default/data is ReadWriteOncePod, " +
		`and pod default/old uses it; to share the claim, run: skein patch pvc data -n default -p '{"spec":{"accessModes":["ReadWriteOnce"]}}')`)
	v.RemovePod("default/old")
	place("n2")
	v.RemoveNode("n2")
	place("0/2 nodes fit: 2 without the volume's data (persistentvolumeclaim default/data is on n2, " +
		"which is not in the cluster)")
	v.RemoveClaim("default/data")
	place("0/2 nodes fit: 2 blocked by an unavailable claim*")
}

func TestFullNodeRunsPodsWhoseDataItHas(t *testing.T) {
	for name, tt := range map[string]struct {
		full  bool
		claim Claim
		want  string
	}{
		"data on the full disk": {full: true, claim: Claim{Node: "n1"}, want: "n1"},
		"new volume":            {full: true},
		"another problem":       {claim: Claim{Node: "n1"}},
	} {
		v := NewView()
		v.PutNode(Node{Name: "n1", CPU: 1000, Memory: 1 << 30, Disk: 1 << 30, Pods: 10, Ready: true, Unfit: true, Full: tt.full})
		v.PutClaim("default/data", tt.claim)
		if c := Choose(v, []Pod{{Key: "default/db", Shape: &Shape{Claims: []string{"default/data"}}}})[0]; c.Node != tt.want {
			t.Errorf("%s: Choose() = %q (%v), want %q", name, c.Node, c.Refused, tt.want)
		}
	}
}

func TestFullNodeRunsPodsWithoutAlternative(t *testing.T) {
	for name, tt := range map[string]struct {
		alone bool
		shape Shape
		want  string
	}{
		"one server":        {alone: true, want: "n1"},
		"selected by label": {shape: Shape{Selector: map[string]string{"disk": "media"}}, want: "n1"},
		"selected by name":  {shape: Shape{Pin: "n1"}, want: "n1"},
		"another node":      {want: "n2"},
	} {
		v := NewView()
		full := Node{Name: "n1", CPU: 4000, Memory: 4 << 30, Pods: 10, Ready: true, Unfit: true, Full: true}
		full.Labels = map[string]string{"disk": "media"}
		v.PutNode(full)
		if !tt.alone {
			v.PutNode(Node{Name: "n2", CPU: 1000, Memory: 1 << 30, Pods: 10, Ready: true})
		}
		if c := Choose(v, []Pod{{Key: "default/web", Shape: &tt.shape}})[0]; c.Node != tt.want {
			t.Errorf("%s: Choose() = %q (%v), want %q", name, c.Node, c.Refused, tt.want)
		}
	}
}

func TestClaimInUseHint(t *testing.T) {
	v := NewView()
	v.PutNode(Node{Name: "n1", CPU: 1000, Memory: 1 << 30, Pods: 10, Ready: true})
	v.PutClaim("default/data", Claim{Node: "n1", Exclusive: true})
	podLabels := func(app, hash string) *Labels {
		return &Labels{Namespace: "default", Set: map[string]string{"app": app, "pod-template-hash": hash}}
	}
	shape := &Shape{Claims: []string{"default/data"}}
	v.PutPod(Pod{Key: "default/db-a", Shape: shape, Node: "n1", Labels: podLabels("db", "a")})
	for app, want := range map[string]string{"db": "the Recreate strategy", "dump": "to share the claim"} {
		c := Choose(v, []Pod{{Key: "default/other", Shape: shape, Labels: podLabels(app, "b")}})[0]
		if c.Refused == nil || !strings.Contains(c.Refused.String(), "pod default/db-a uses it; ") || !strings.Contains(c.Refused.String(), want) {
			t.Errorf("refusal for a Pod of %s = %v, want %q", app, c.Refused, want)
		}
	}
}

func TestFlappingNodeKeepsPodsWithItsData(t *testing.T) {
	v := NewView()
	for _, name := range []string{"n1", "n2"} {
		v.PutNode(Node{Name: name, CPU: 1000, Memory: 1 << 30, Pods: 10, Ready: true, Flapping: name == "n1"})
	}
	v.PutClaim("default/data", Claim{Node: "n1"})
	v.PutClaim("default/new", Claim{})
	for claim, want := range map[string]string{"default/data": "n1", "default/new": "n2"} {
		if got := Choose(v, []Pod{{Key: "default/db", Shape: &Shape{Claims: []string{claim}}}})[0]; got.Node != want {
			t.Errorf("a Pod with %s went to %q, want %s: %v", claim, got.Node, want, got.Refused)
		}
	}
}

func TestRefusalNamesStateOfDataNode(t *testing.T) {
	v := NewView()
	v.PutNode(Node{Name: "n1", CPU: 1000, Memory: 1 << 30, Pods: 10, Ready: true})
	v.PutNode(Node{Name: "n2"})
	v.PutClaim("default/data", Claim{Node: "n2"})
	refused := func(want string) {
		t.Helper()
		if got := v.Refuse(Pod{Shape: &Shape{Claims: []string{"default/data"}}}).String(); got != want {
			t.Errorf("Choose() = %s, want %s", got, want)
		}
	}
	refused("0/2 nodes fit: 1 not ready, 1 without the volume's data (persistentvolumeclaim " +
		"default/data is on n2, which is not ready)")
	generation := v.Generation()
	v.RemoveNode("n2")
	if v.Generation() == generation {
		t.Error("removing the node did not change the generation")
	}
	refused("0/1 nodes fit: 1 without the volume's data (persistentvolumeclaim default/data is on n2, " +
		"which is not in the cluster)")
}

func TestPodWaitsForOwnClaim(t *testing.T) {
	v := NewView()
	v.PutNode(Node{Name: "n1", CPU: 1000, Memory: 1 << 30, Disk: 1 << 30, Pods: 10, Ready: true})
	pod := Pod{Key: "default/web", Shape: &Shape{Claims: []string{"default/web-tmp" + OwnClaim}}}
	if got := v.Refuse(pod).String(); !strings.Contains(got, "persistentvolumeclaim default/web-tmp has not been created yet") {
		t.Errorf("refusal before the claim exists = %q, want it to say that the claim was not created yet", got)
	}
	v.PutClaim("default/web-tmp", Claim{})
	if got := v.Refuse(pod).String(); !strings.Contains(got, "default/web-tmp exists but is not owned by the Pod") {
		t.Errorf("refusal with a conflicting claim = %q, want it to say that the Pod does not own the claim", got)
	}
	v.PutClaim("default/web-tmp"+OwnClaim, Claim{})
	if got := v.Refuse(pod); got != nil {
		t.Errorf("refusal after the claim was created = %v, want nil", got)
	}
}
