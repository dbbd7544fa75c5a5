package cli

import (
	"bytes"
	"errors"
	"io"
	"regexp"
	"slices"
	"sync"

	"github.com/urfave/cli/v2"
	"go.yaml.in/yaml/v3"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A header is what a manifest says of which object it is about.
type header struct {
	Kind     string `yaml:"kind"`
	Metadata struct {
		Name      string `yaml:"name"`
		Namespace string `yaml:"namespace"`
	} `yaml:"metadata"`
	Items []header `yaml:"items"`
}

var yamlLine = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^yaml: line (\d+): `) })

// refs are the objects that a manifest names, or without one the arguments, where a kind
// alone means all of it.
func (s *session) refs(c *cli.Context, m *manifest, namespace string) ([]*skeinv1.ObjectRef, error) {
	if m == nil {
		return parseRefs(c.Args().Slice(), namespace)
	}
	if c.Args().Present() {
		return nil, tooMany(c, c.Args().First())
	}
	return s.refsOf(m, namespace)
}

// refsOf returns the objects that a manifest names. What else it says of them is not
// looked at.
func (s *session) refsOf(m *manifest, namespace string) ([]*skeinv1.ObjectRef, error) {
	var refs []*skeinv1.ObjectRef
	text := bytes.ReplaceAll(m.data, []byte("\n\ufeff"), []byte("\n---\n")) // another file was joined to the first
	decoder := yaml.NewDecoder(bytes.NewReader(text))
	for {
		var (
			one      header
			document yaml.Node
		)
		err := decoder.Decode(&document)
		if err == nil {
			dropRepeatedKeys(&document)
			err = document.Decode(&one)
		}
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			text := m.name + ": " + err.Error()
			if at := yamlLine().FindStringSubmatch(err.Error()); at != nil {
				text = m.name + ":" + at[1] + ": " + err.Error()[len(at[0]):]
			}
			return nil, usageError("\"skein apply --dry-run\" of the same file says more", "%s", m.located(text))
		}
		objects := one.Items
		if objects == nil && one.Kind != "" {
			objects = []header{one}
		}
		for _, object := range objects {
			if object.Kind == "" || object.Metadata.Name == "" {
				return nil, usageError("", "%s: an object has no kind or no name", m.name)
			}
			ref := &skeinv1.ObjectRef{Kind: kindOf(object.Kind).words[0], Namespace: object.Metadata.Namespace, Name: object.Metadata.Name}
			if ref.GetNamespace() == "" {
				ref.Namespace = namespace
			}
			if s.inOne && ref.GetNamespace() != namespace && !kindOf(object.Kind).clusterOwn {
				return nil, usageError("leave -n out: the object is meant for the namespace that it names",
					"%s is in the namespace %s, not in %s", shown(ref), ref.GetNamespace(), namespace)
			}
			refs = append(refs, ref)
		}
	}
	if len(refs) == 0 {
		return nil, usageError("", "%s holds no object", m.name)
	}
	return refs, nil
}

// dropRepeatedKeys keeps only the last value of each key in n's mappings, as the server does.
func dropRepeatedKeys(n *yaml.Node) {
	if n.Kind == yaml.MappingNode {
		var kept []*yaml.Node
		index := map[string]int{}
		for pair := range slices.Chunk(n.Content, 2) {
			if i, repeated := index[pair[0].Value]; repeated {
				copy(kept[i:], pair)
				continue
			}
			index[pair[0].Value] = len(kept)
			kept = append(kept, pair...)
		}
		n.Content = kept
	}
	for _, child := range n.Content {
		dropRepeatedKeys(child)
	}
}
