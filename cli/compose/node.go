package compose

// OnNode has the services that use folders of a node run there. The namespace remembers which one it
// is.
func (m *Manifest) OnNode(node string) {
	for _, spec := range m.onNode {
		selector, _ := spec["nodeSelector"].(object)
		if selector == nil {
			selector = object{}
			spec["nodeSelector"] = selector
		}
		selector["kubernetes.io/hostname"] = node
	}
	meta, _ := m.Objects[0].Fields["metadata"].(object)
	if annotations, ok := meta["annotations"].(object); ok {
		annotations[NodeAnnotation] = node
	}
}
