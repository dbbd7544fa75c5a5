package scheduling

import "math/bits"

// Layer is an image layer, which other images may share.
type Layer struct {
	Digest string
	Size   int64 // bytes to transfer
}

// Image describes an image that a Shape references.
type Image struct {
	Name   string
	Digest string // nodes list images by digest too, because a name alone may refer to other content
	Layers []Layer
}

// unknownSize is the assumed size, in bytes, of an image whose layers are unknown.
const unknownSize = 64 << 20

// imageIndex maps images to their layers, using small integer IDs. It is rebuilt when an image
// changes, which is rare.
type imageIndex struct {
	images       map[string]Image // by name
	version      uint64           // incremented on each change
	builtVersion uint64           // version at which the maps below were built

	ids      map[string]int32   // by layer digest
	byDigest map[string][]layer // by image digest
}

type layer struct {
	id   int32
	size int64
}

// PutImage adds or replaces an image.
func (v *View) PutImage(img Image) {
	v.imageIndex.images[img.Name] = img
	v.imageIndex.version++
}

// RemoveImage removes an image's layer information.
func (v *View) RemoveImage(name string) {
	delete(v.imageIndex.images, name)
	v.imageIndex.version++
}

func (l *imageIndex) refresh() {
	if l.builtVersion == l.version {
		return
	}
	l.builtVersion = l.version
	l.ids = map[string]int32{}
	l.byDigest = map[string][]layer{}
	for _, img := range l.images {
		if _, done := l.byDigest[img.Digest]; done || len(img.Layers) == 0 {
			continue
		}
		list := make([]layer, 0, len(img.Layers))
		for _, p := range img.Layers {
			id, known := l.ids[p.Digest]
			if !known {
				id = int32(len(l.ids))
				l.ids[p.Digest] = id
			}
			list = append(list, layer{id, p.Size})
		}
		l.byDigest[img.Digest] = list
	}
}

// imageRef is one of a Shape's images, resolved for comparison with nodes.
type imageRef struct {
	id     int32   // ID among the images that nodes report; -1 if no node reports the image
	layers []layer // nil if unknown
}

// resolveImages looks up the images of a Shape.
func (v *View) resolveImages(names []string) []imageRef {
	v.imageIndex.refresh()
	out := make([]imageRef, len(names))
	for i, name := range names {
		w := imageRef{id: -1}
		if img, known := v.imageIndex.images[name]; known {
			w.layers = v.imageIndex.byDigest[img.Digest]
			name = img.Digest
		}
		if id, held := v.images.ids[name]; held {
			w.id = id
		}
		out[i] = w
	}
	return out
}

// missingImageSize returns how much a node would have to download, as a sizeStep.
func (v *View) missingImageSize(n *node, images []imageRef) uint8 {
	var bytes int64
	for _, w := range images {
		switch {
		case hasBit(n.images, w.id):
		case w.layers == nil:
			bytes += unknownSize
		default:
			held := v.nodeLayers(n)
			for _, l := range w.layers {
				if !hasBit(held, l.id) {
					bytes += max(l.size, 1)
				}
			}
		}
	}
	return sizeStep(bytes)
}

// nodeLayers returns the bit set of the layers on a node.
func (v *View) nodeLayers(n *node) []uint64 {
	if n.layersAt != v.imageIndex.builtVersion {
		n.layersAt = v.imageIndex.builtVersion
		n.layers = nil
		for _, name := range n.Images {
			for _, l := range v.imageIndex.byDigest[name] {
				n.layers = setBit(n.layers, l.id)
			}
		}
	}
	return n.layers
}

// sizeStep maps a size to a logarithmic scale: 0 for zero, otherwise 1 to 31, with two steps per
// doubling from 1 MiB to 32 GiB.
func sizeStep(bytes int64) uint8 {
	if bytes <= 0 {
		return 0
	}
	mib := uint64(bytes) >> 20
	if mib == 0 {
		return 1
	}
	n := bits.Len64(mib)
	half := 0
	if n > 1 {
		half = int(mib>>(n-2)) & 1
	}
	return uint8(min(2*n+half, 31))
}
