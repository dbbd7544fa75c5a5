package inputsize

import (
	"encoding/json"
	"unicode/utf8"

	"go.yaml.in/yaml/v3"
)

// perMark is the memory in bytes that the YAML parser needs for a mark. A mark can start up to
// three nodes.
const perMark = 512

// Marks returns the number of characters that can start a YAML value.
func Marks(data []byte) (n int) {
	for i, b := range data {
		switch b {
		case '\n', ',', '[', '{':
			n++
		case ':', '-', '?': // YAML also has line breaks outside ASCII: U+0085, U+2028 and U+2029
			if i+1 == len(data) || data[i+1] <= ' ' || data[i+1] == 0xc2 || data[i+1] == 0xe2 {
				n++
			}
		}
	}
	return n
}

// ParseMemory estimates the bytes that parsing YAML text needs, before aliases are expanded.
func ParseMemory(data []byte) int { return perMark*Marks(data) + 4*len(data) }

// YAML measures the first document of YAML text, which may be JSON. It calls reserve before it
// parses the text, with the memory that the parser needs. The error is that of reserve, an
// [*Error], or a syntax error.
func YAML(data []byte, reserve func(bytes int) error) (Size, error) {
	if json.Valid(data) {
		return JSON(data), nil
	}
	memory := ParseMemory(data)
	if !utf8.Valid(data) { // marks cannot be counted in UTF-16
		memory = perMark * len(data) / 2
	}
	if err := CheckMemory(memory); err != nil {
		return Size{}, err
	}
	if err := reserve(memory); err != nil {
		return Size{}, err
	}
	var doc yaml.Node
	if err := yaml.Unmarshal(data, &doc); err != nil {
		return Size{}, err
	}
	var s Size
	for _, root := range doc.Content {
		s.yaml(Position{}, root)
	}
	return s, nil
}

// yaml counts a node. The limits end the recursion of an alias that contains itself.
func (s *Size) yaml(at Position, n *yaml.Node) {
	if s.Exceeded() {
		return
	}

	n = resolve(n)
	switch {
	case n.Kind == yaml.SequenceNode:
		s.List(at)
		for _, item := range n.Content {
			s.yaml(at.Item(), item)
		}
	case n.Kind == yaml.MappingNode:
		s.Mapping(at)
		for i := 0; i+1 < len(n.Content) && !s.Exceeded(); i += 2 {
			key := resolve(n.Content[i])
			if key.Kind != yaml.ScalarNode { // a decoder expands such a key before it rejects it
				s.yaml(at.Item(), key)
			}
			s.yaml(at.Field(key.Value), n.Content[i+1])
		}
	case n.ShortTag() == "!!null":
		s.Mapping(at)
	default:
		s.Scalar(at, n.Value)
	}
}

func resolve(n *yaml.Node) *yaml.Node {
	if n.Kind == yaml.AliasNode {
		return n.Alias
	}
	return n
}
