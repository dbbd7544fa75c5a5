// Package imagecopies keeps each pushed image on two nodes. A pushed image is one that entered the
// cluster without a registry, so it cannot be pulled again.
//
// The package stores no state of its own: Image objects name the pushed images, and each Node's
// status lists the images that it holds. Transferring blobs is left to package images.
package imagecopies

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/consensus/state"
)

// Desired is the number of nodes that keep a pushed image.
const Desired = 2

// A Node is a node that holds images or may receive them.
type Node struct {
	Name     string
	Up       bool
	zone     string
	arch     string
	cordoned bool
	diskBad  bool            // disk is full, read-only or failing
	has      map[string]bool // set of references and digests in its status
}

// Holds reports whether the node has a complete copy of an image.
func (n *Node) Holds(img object.ImageSpec) bool {
	return n.has[img.Digest] && !slices.ContainsFunc(img.Manifests, func(m string) bool { return !n.has[m] })
}

// An Inventory is a snapshot of the pushed images and the nodes.
type Inventory struct {
	Images []object.ImageSpec // one for each digest, sorted by reference
	Nodes  []*Node            // sorted by name; empty if there are no Images
}

// Pushed returns the pushed images, one for each digest, sorted by reference.
func Pushed(store *state.Store) ([]object.ImageSpec, error) {
	var all []object.ImageSpec
	for _, row := range store.List(object.KindImage, "", "") {
		img, err := object.Decode[object.Image](row)
		if err != nil {
			return nil, err
		}
		if !img.Spec.Registry {
			all = append(all, img.Spec)
		}
	}
	slices.SortFunc(all, func(a, b object.ImageSpec) int { return strings.Compare(a.Reference, b.Reference) })
	var out []object.ImageSpec
	index := map[string]int{}
	for _, img := range all {
		i, seen := index[img.Digest]
		if !seen {
			index[img.Digest] = len(out)
			out = append(out, img)
		} else if len(img.Manifests) > len(out[i].Manifests) {
			out[i].Manifests = img.Manifests // the image was also pushed under another name, with more platforms
		}
	}
	return out, nil
}

// Read builds the inventory from the Images and Nodes in store.
func Read(store *state.Store) (*Inventory, error) {
	images, err := Pushed(store)
	if err != nil || len(images) == 0 {
		return &Inventory{}, err
	}
	inv := &Inventory{Images: images}
	for _, row := range store.List(object.KindNode, "", "") {
		node, err := object.Decode[corev1.Node](row)
		if err != nil {
			return nil, err
		}
		inv.Nodes = append(inv.Nodes, newNode(node))
	}
	slices.SortFunc(inv.Nodes, func(a, b *Node) int { return strings.Compare(a.Name, b.Name) })
	return inv, nil
}

func newNode(node *corev1.Node) *Node {
	n := &Node{
		Name: node.Name, Up: core.NodeStatus(node) == "Ready", zone: node.Labels[corev1.LabelTopologyZone],
		arch: node.Status.NodeInfo.Architecture, cordoned: node.Spec.Unschedulable, has: map[string]bool{},
	}
	for _, t := range []corev1.NodeConditionType{corev1.NodeDiskPressure, core.NodeDiskReadOnly, core.NodeDiskFailing} {
		n.diskBad = n.diskBad || core.NodeCondition(node, t).Status == corev1.ConditionTrue
	}
	for _, img := range node.Status.Images {
		for _, name := range img.Names {
			n.has[name] = true
		}
	}
	return n
}

// Image returns the pushed image with the given digest.
func (inv *Inventory) Image(digest string) (object.ImageSpec, bool) {
	i := slices.IndexFunc(inv.Images, func(img object.ImageSpec) bool { return img.Digest == digest })
	if i < 0 {
		return object.ImageSpec{}, false
	}
	return inv.Images[i], true
}

// Holders returns the names of the nodes that have a complete copy of an image.
func (inv *Inventory) Holders(img object.ImageSpec) (up, down []string) {
	for _, n := range inv.Nodes {
		switch {
		case !n.Holds(img):
		case n.Up:
			up = append(up, n.Name)
		default:
			down = append(down, n.Name)
		}
	}
	return up, down
}

// OnlyOn returns the images that node holds and that no other reachable node has.
func (inv *Inventory) OnlyOn(node string) []object.ImageSpec {
	var out []object.ImageSpec
	for _, img := range inv.Images {
		up, down := inv.Holders(img)
		if slices.Equal(up, []string{node}) || len(up) == 0 && slices.Contains(down, node) {
			out = append(out, img)
		}
	}
	return out
}

// References returns the references of images as a comma-separated list.
func References(images []object.ImageSpec) string {
	var refs []string
	for _, img := range images {
		refs = append(refs, img.Reference)
	}
	return strings.Join(refs, ", ")
}

// OnlyOnDown describes the location of an image whose holders are all down, as in "only on n3,
// which is down".
func OnlyOnDown(nodes []string) string {
	if len(nodes) == 1 {
		return fmt.Sprintf("only on %s, which is down", nodes[0])
	}
	return fmt.Sprintf("only on %s, which are down", strings.Join(nodes, " and "))
}

// candidates returns the nodes that could take another copy of an image, best first.
func (inv *Inventory) candidates(img object.ImageSpec, holders []string) []string {
	zones := map[string]bool{}
	archs := map[string]bool{}
	var nodes []*Node
	for _, n := range inv.Nodes {
		switch {
		case slices.Contains(holders, n.Name):
			zones[n.zone] = true
			archs[n.arch] = true
		case n.Up:
			nodes = append(nodes, n)
		}
	}
	// Break ties by repository, so that all versions of an image share their layers on one node.
	repository, _, _ := strings.Cut(img.Reference, "@")
	repository = repository[:max(0, strings.LastIndexByte(repository, ':'))]
	slices.SortFunc(nodes, func(a, b *Node) int {
		return cmp.Or(
			falseFirst(a.diskBad, b.diskBad),
			falseFirst(!archs[a.arch], !archs[b.arch]),
			falseFirst(a.cordoned, b.cordoned),
			falseFirst(zones[a.zone], zones[b.zone]),
			falseFirst(!a.has[img.Digest], !b.has[img.Digest]),
			falseFirst(outranks(b.Name, a.Name, repository), outranks(a.Name, b.Name, repository)),
		)
	})
	names := make([]string, len(nodes))
	for i, n := range nodes {
		names[i] = n.Name
	}
	return names
}

func falseFirst(a, b bool) int {
	switch {
	case a == b:
		return 0
	case b:
		return -1
	}
	return 1
}

// outranks reports whether node a has a higher rendezvous hash for key than node b. Every node
// computes the same order.
func outranks(a, b, key string) bool {
	rankA, rankB := sha256.Sum256([]byte(a+"/"+key)), sha256.Sum256([]byte(b+"/"+key))
	return bytes.Compare(rankA[:], rankB[:]) > 0
}

// Surplus reports whether node self may delete its copy of an image. confirm asks another node
// whether it really has the image.
//
// A holder counts only the copies on holders that outrank it. The two highest-ranked holders
// therefore keep their copies, even if all holders decide at once and from stale state. If those
// two share a zone, the highest-ranked holder in another zone keeps its copy too.
func (inv *Inventory) Surplus(img object.ImageSpec, self string, confirm func(node string) bool) bool {
	i := slices.IndexFunc(inv.Nodes, func(n *Node) bool { return n.Name == self })
	if i < 0 {
		return false
	}
	me := inv.Nodes[i]
	partial := me.has[img.Digest] && !me.Holds(img) // other nodes never count a partial copy
	confirmed := 0
	zones := map[string]bool{}
	for _, n := range inv.Nodes {
		if n == me || !n.Up || !n.Holds(img) || !partial && !outranks(n.Name, self, img.Digest) || !confirm(n.Name) {
			continue
		}
		confirmed++
		zones[n.zone] = true
		if confirmed >= Desired && (partial || len(zones) > 1 || zones[me.zone]) {
			return true
		}
	}
	return false
}

func isUp(store *state.Store, name string) bool {
	row, ok := store.Get(state.Key{Kind: object.KindNode, Name: name})
	if !ok {
		return false
	}
	node, err := object.Decode[corev1.Node](row)
	return err == nil && newNode(node).Up
}
