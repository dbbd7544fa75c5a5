package scheduling

import "testing"

// chooseFor returns the node chosen for one Pod with the given images.
func chooseFor(v *View, images ...string) string {
	return Choose(v, []Pod{{Key: "default/x", Shape: &Shape{CPU: 100, Images: images}}})[0].Node
}

func withImages(images ...string) func(*Node) { return func(n *Node) { n.Images = images } }

func TestChoosePrefersCachedLayers(t *testing.T) {
	const mib = 1 << 20
	base := Layer{"base", 200 * mib}
	big := Layer{"big", 300 * mib}
	small := Layer{"small", mib}
	v1 := Image{Name: "web:v1", Digest: "d1", Layers: []Layer{base, small}}
	v2 := Image{Name: "web:v2", Digest: "d2", Layers: []Layer{base, big}}
	other := Image{Name: "job:v1", Digest: "d3", Layers: []Layer{big, small}}

	v := view(newNode("a", withImages("job:v1", "d3")), newNode("b", withImages("web:v1", "d1")), newNode("c"))
	for _, img := range []Image{v1, v2, other} {
		v.PutImage(img)
	}
	// Node a has 300 MiB of web:v2, and node b has 200 MiB.
	if got := chooseFor(v, "web:v2"); got != "a" {
		t.Errorf("chose %s, want a, which has the larger layer", got)
	}
	if got := chooseFor(v, "web:v2", "web:v1"); got != "b" {
		t.Errorf("chose %s, want b, which lacks 300 MiB while a lacks 400", got)
	}
	// b has an image named web:v2, but with an outdated digest.
	v.PutNode(newNode("b", withImages("web:v2", "old")))
	if got := chooseFor(v, "web:v2"); got != "a" {
		t.Errorf("chose %s, want a, because b's image is outdated", got)
	}
	v.PutNode(newNode("c", withImages("web:v2", "d2")))
	if got := chooseFor(v, "web:v2"); got != "c" {
		t.Errorf("chose %s, want c, which has the image", got)
	}
	// If the layers are unknown, nodes are matched by image name.
	v.PutNode(newNode("c"))
	v.RemoveImage("web:v2")
	if got := chooseFor(v, "web:v2"); got != "b" {
		t.Errorf("chose %s, want b, the only node with that name", got)
	}
	v.RemoveNode("b")
	v.PutImage(v2)
	if got := chooseFor(v, "web:v2"); got != "a" {
		t.Errorf("chose %s, want a once the layers are known again", got)
	}
}

func TestSizeStepsGrow(t *testing.T) {
	last := uint8(0)
	for _, bytes := range []int64{1, 1 << 20, 2 << 20, 3 << 20, 4 << 20, 6 << 20, unknownSize, 96 << 20, 2 * unknownSize, 3 * unknownSize, 1 << 30, 1 << 34} {
		step := sizeStep(bytes)
		if step <= last {
			t.Errorf("sizeStep(%d) = %d, want more than %d", bytes, step, last)
		}
		last = step
	}
	if sizeStep(0) != 0 || sizeStep(1<<60) != 31 {
		t.Errorf("sizeStep range = %d to %d, want 0 to 31", sizeStep(0), sizeStep(1<<60))
	}
}
