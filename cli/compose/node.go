package compose

// PinToNode schedules the services that mount host paths on the given node, and records the node on
// the Namespace.
func (m *Manifest) PinToNode(node string) {
	for _, spec := range m.hostPathSpecs {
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
