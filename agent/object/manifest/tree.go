package manifest

import (
	"errors"
	"fmt"
	"strconv"

	"go.yaml.in/yaml/v3"

	"github.com/skein-dev/skein/agent/object/inputsize"
	"github.com/skein-dev/skein/agent/object/schema"
)

// Limits on user input. They are enforced before decoding.
const (
	maxManifest  = 16 << 20 // bytes, across all documents
	maxDocument  = 2 << 20  // bytes
	maxDocuments = 5000
	maxDepth     = 50
	maxNodes     = 50_000    // values per document; an alias counts each time it is used
	maxAllNodes  = 2_000_000 // values across all documents
)

// shape is the type of a value, independent of YAML or JSON.
type shape uint8

const (
	null shape = iota
	text
	integer
	decimal
	boolean
	list
	mapping
)

func (s shape) String() string {
	return [...]string{"nothing", "a string", "an integer", "a number", "true or false", "a list", "a mapping"}[s]
}

// A value is a node of a parsed manifest, with its line number.
type value struct {
	shape    shape
	line     int
	text     string // scalar text, as written
	items    []*value
	fields   []pair // mapping fields, with unique names
	redacted bool   // never shown in errors
	curly    bool   // an unquoted string enclosed in curly quotes
	plain    bool   // a YAML string without quotes or a tag
}

type pair struct {
	name string
	line int
	val  *value
	// replaces is the line of an earlier value for the same key, or 0.
	replaces int
}

// duplicateMessage returns the error message for a repeated key.
func (p pair) duplicateMessage() string {
	return fmt.Sprintf("%q is specified twice, first on line %d", schema.Clip(p.name), p.replaces)
}

// set adds a field to a mapping. The last value of a repeated key wins, as in kubectl. index holds
// the position of each field.
func (v *value) set(index map[string]int, p pair) {
	if i, repeated := index[p.name]; repeated {
		p.replaces = v.fields[i].line
		v.fields[i] = p
		return
	}
	index[p.name] = len(v.fields)
	v.fields = append(v.fields, p)
}

// at returns the named field of a mapping, or nil.
func (v *value) at(name string) *value {
	if v == nil {
		return nil
	}
	for _, f := range v.fields {
		if f.name == name {
			return f.val
		}
	}
	return nil
}

// empty reports whether v is null, [] or {}.
func (v *value) empty() bool {
	return v.shape == null || v.shape == list && len(v.items) == 0 || v.shape == mapping && len(v.fields) == 0
}

// describe returns a short description of v for an error message.
func (v *value) describe() string {
	if v.redacted {
		return v.shape.String()
	}
	switch v.shape {
	case text:
		return "the string " + strconv.Quote(schema.Clip(v.text))
	case integer, decimal:
		return "the number " + schema.Clip(v.text)
	case boolean:
		return schema.Clip(v.text)
	default:
		return v.shape.String()
	}
}

// A treeError is an error in the YAML or JSON text, as opposed to the object that it describes.
type treeError struct {
	line   int
	msg    string
	hint   string
	syntax bool // the text is not valid YAML or JSON
}

func (e *treeError) Error() string { return fmt.Sprintf("line %d: %s", e.line, e.msg) }

// budget enforces the size and depth limits of one document.
type budget struct{ nodes int }

func (b *budget) spend(line, depth int) error {
	b.nodes++
	switch {
	case b.nodes > maxNodes:
		return &treeError{line: line, msg: fmt.Sprintf("contains more than %d values", maxNodes)}
	case depth > maxDepth:
		return &treeError{line: line, msg: fmt.Sprintf("is nested more than %d levels deep", maxDepth)}
	}
	return nil
}

// size measures v as a document. Aliases share their text, so v itself is still small.
func (v *value) size() (s inputsize.Size) {
	v.measure(&s, inputsize.Position{})
	return s
}

func (v *value) measure(s *inputsize.Size, at inputsize.Position) {
	switch {
	case s.Bytes > maxDocument: // further repetitions would only cost time
	case v.shape == list:
		s.List(at)
		for _, item := range v.items {
			item.measure(s, at.Item())
		}
	case v.shape == mapping || v.shape == null:
		s.Mapping(at)
		for _, f := range v.fields {
			f.val.measure(s, at.Field(f.name))
		}
	default:
		s.Scalar(at, v.text)
	}
}

// A fileBudget enforces the limits that count aliases, and those on all documents of a file.
type fileBudget struct {
	meter *meter

	documents, nodes, bytes, memory int
}

func (b *fileBudget) spend(docs ...*value) error {
	const split = "split it into several files"
	for _, doc := range docs {
		size := doc.size()
		b.documents++
		b.nodes += size.Values
		b.bytes += size.Bytes
		b.memory += size.Memory()
		switch {
		case b.documents > maxDocuments:
			return &treeError{line: doc.line, msg: fmt.Sprintf("contains more than %d documents", maxDocuments)}
		case b.nodes > maxAllNodes:
			return &treeError{line: doc.line, msg: fmt.Sprintf("contains more than %d values in all documents", maxAllNodes), hint: split}
		case size.Bytes > maxDocument:
			return &treeError{line: doc.line, msg: fmt.Sprintf("document is larger than %d MiB when its aliases are expanded", maxDocument>>20)}
		case b.bytes > maxManifest:
			return &treeError{line: doc.line, msg: fmt.Sprintf("is larger than %d MiB when its aliases are expanded", maxManifest>>20), hint: split}
		}
		if limit, ok := errors.AsType[*inputsize.Error](size.Check()); ok {
			return &treeError{line: doc.line, msg: "document " + limit.Problem}
		}
		if err := b.meter.decode(b.memory); err != nil {
			return err
		}
	}
	return nil
}

// fromYAML converts a parsed document to values. offset is added to line numbers.
func fromYAML(n *yaml.Node, offset int) (*value, error) {
	if n.Kind == yaml.DocumentNode {
		n = n.Content[0]
	}
	c := converter{offset: offset}
	return c.value(n, 1)
}

type converter struct {
	budget
	offset int
}

func (c *converter) value(n *yaml.Node, depth int) (*value, error) {
	line := n.Line + c.offset
	if err := c.spend(line, depth); err != nil {
		return nil, err
	}
	v := &value{line: line}
	switch n.Kind {
	case yaml.AliasNode:
		return c.value(n.Alias, depth+1) // the depth limit stops recursive aliases
	case yaml.ScalarNode:
		return v, c.scalar(v, n)
	case yaml.SequenceNode:
		if err := c.tag(n, "!!seq"); err != nil {
			return nil, err
		}
		v.shape = list
		for _, item := range n.Content {
			child, err := c.value(item, depth+1)
			if err != nil {
				return nil, err
			}
			v.items = append(v.items, child)
		}
		return v, nil
	case yaml.MappingNode:
		if err := c.tag(n, "!!map"); err != nil {
			return nil, err
		}
		v.shape = mapping
		return v, c.mapping(v, n, depth)
	}
	return nil, &treeError{line: line, msg: "cannot be parsed"}
}

func (c *converter) tag(n *yaml.Node, want string) error {
	if tag := n.ShortTag(); tag != want && tag != "!" {
		return &treeError{line: n.Line + c.offset, msg: fmt.Sprintf("the tag %s is not supported", schema.Clip(n.Tag))}
	}
	return nil
}

func (c *converter) scalar(v *value, n *yaml.Node) error {
	v.text = n.Value
	switch tag := n.ShortTag(); tag {
	case "!!str", "!!timestamp", "!!merge", "!": // a date is a string, as in JSON
		v.shape = text
		v.curly = n.Style&(yaml.DoubleQuotedStyle|yaml.SingleQuotedStyle|yaml.LiteralStyle|yaml.FoldedStyle) == 0 && inCurlyQuotes(n.Value)
		v.plain = n.Style == 0
	case "!!null":
		v.shape = null
	case "!!bool":
		v.shape = boolean
		b, ok := yaml11Booleans[n.Value]
		if !ok && n.Decode(&b) != nil {
			return &treeError{line: v.line, msg: fmt.Sprintf("%q is neither true nor false", schema.Clip(n.Value))}
		}
		v.text = strconv.FormatBool(b)
	case "!!int":
		v.shape = integer
	case "!!float":
		v.shape = decimal
	default:
		return &treeError{line: v.line, msg: fmt.Sprintf("the tag %s is not supported", schema.Clip(tag))}
	}
	return nil
}

func (c *converter) mapping(v *value, n *yaml.Node, depth int) error {
	index := make(map[string]int, len(n.Content)/2)
	var merges []*yaml.Node
	for i := 0; i+1 < len(n.Content); i += 2 {
		key, val := n.Content[i], n.Content[i+1]
		line := key.Line + c.offset
		if key.Kind == yaml.AliasNode {
			key = key.Alias
		}
		if key.Kind != yaml.ScalarNode {
			return &treeError{line: line, msg: "a key must be a string"}
		}
		if key.ShortTag() == "!!merge" {
			merges = append(merges, val)
			continue
		}
		child, err := c.value(val, depth+1)
		if err != nil {
			return err
		}
		v.set(index, pair{name: key.Value, line: line, val: child})
	}
	for _, m := range merges {
		if err := c.merge(v, m, index, depth+1); err != nil {
			return err
		}
	}
	return nil
}

// merge adds the fields of `<<: *anchor` that v does not already have.
func (c *converter) merge(v *value, n *yaml.Node, index map[string]int, depth int) error {
	from, err := c.value(n, depth)
	if err != nil {
		return err
	}
	sources := []*value{from}
	if from.shape == list {
		sources = from.items
	}
	for _, s := range sources {
		if s.shape != mapping {
			return &treeError{line: n.Line + c.offset, msg: "<< requires a mapping or a list of mappings"}
		}
		for _, f := range s.fields {
			if _, exists := index[f.name]; !exists {
				v.set(index, f)
			}
		}
	}
	return nil
}
