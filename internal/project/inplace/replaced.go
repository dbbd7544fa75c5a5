package inplace

import "encoding/json"

// AnnotationReplacedNodes is set on a project's Namespace by a restore. It is a JSON object that maps the
// names of lost nodes to those that have replaced them, so that the Compose file needs no edit.
const AnnotationReplacedNodes = "compose.skein.dev/replaced-nodes"

// ReplacedNodes returns the AnnotationReplacedNodes of a Namespace. An invalid value replaces nothing.
func ReplacedNodes(annotations map[string]string) map[string]string {
	var nodes map[string]string
	if json.Unmarshal([]byte(annotations[AnnotationReplacedNodes]), &nodes) != nil {
		return nil
	}
	return nodes
}
