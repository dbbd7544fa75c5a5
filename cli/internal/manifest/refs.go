package manifest

import (
	"bytes"
	"errors"
	"io"
	"regexp"
	"slices"
	"sync"

	"go.yaml.in/yaml/v3"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/resource"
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

// Refs returns the objects that a manifest names. What else it says of them is not
// looked at.
func Refs(s *cmdutil.Session, m *Manifest, namespace string) ([]*skeinv1.ObjectRef, error) {
	var refs []*skeinv1.ObjectRef
	text := bytes.ReplaceAll(m.Data, []byte("\n\ufeff"), []byte("\n---\n")) // another file was joined to the first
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
			text := m.Name + ": " + err.Error()
			if at := yamlLine().FindStringSubmatch(err.Error()); at != nil {
				text = m.Name + ":" + at[1] + ": " + err.Error()[len(at[0]):]
			}
			return nil, clierr.Usage("\"skein apply --dry-run\" of the same file says more", "%s", m.LocateText(text))
		}
		objects := one.Items
		if objects == nil && one.Kind != "" {
			objects = []header{one}
		}
		for _, object := range objects {
			if object.Kind == "" || object.Metadata.Name == "" {
				return nil, clierr.Usage("", "%s: an object has no kind or no name", m.Name)
			}
			ref := &skeinv1.ObjectRef{Kind: resource.LookupKind(object.Kind).Names[0], Namespace: object.Metadata.Namespace, Name: object.Metadata.Name}
			if ref.GetNamespace() == "" {
				ref.Namespace = namespace
			}
			if s.NamespaceSet && ref.GetNamespace() != namespace && !resource.LookupKind(object.Kind).ClusterScoped {
				return nil, clierr.Usage("leave -n out: the object is meant for the namespace that it names",
					"%s is in the namespace %s, not in %s", resource.FormatRef(ref), ref.GetNamespace(), namespace)
			}
			refs = append(refs, ref)
		}
	}
	if len(refs) == 0 {
		return nil, clierr.Usage("", "%s holds no object", m.Name)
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
